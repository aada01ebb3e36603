/**
 * Play random games by clicking the page's buttons. Return a `Walk` (see walks.py) for each game.
 *
 * @param {[string[], number, number]} options the model names, the seed and the number of games
 */
async ([models, seed, count]) => {
  // A linear congruential generator, because Math.random() cannot be seeded.
  const random = (/** @type {number} */ limit) => {
    seed = (Math.imul(seed, 1103515245) + 12345) & 0x7fffffff;
    return (seed >>> 8) % limit;
  };
  let violationCount = 0;
  const observe = (/** @type {string} */ move) => {
    const params = new URLSearchParams(location.hash.slice(1));
    /** @type {NodeListOf<HTMLElement>} */
    const possible = document.querySelectorAll('[data-move][aria-disabled="false"]');
    const broken = [...document.querySelectorAll(".indicator.violated")].map(
      (indicator) => indicator.classList[1],
    );
    const status = document.querySelector("#status")?.textContent ?? "";
    // An empty status, an unfilled placeholder or an empty list
    if (/^$|[{}]|: \./.test(status)) {
      throw new Error(`incomplete status at ${location.hash}: "${status}"`);
    }
    const isNew = broken.length > violationCount;
    violationCount = broken.length;
    return {
      move,
      seen: params.get("seen") ?? "",
      possible: [...possible].map((button) => button.dataset.move ?? "").sort(),
      broken: broken.sort(),
      explained: isNew && / prevented/.test(status),
    };
  };
  const MAX_MOVES = 60; // an unresponsive page would otherwise cause an infinite loop
  document.body.hidden = true; // skip layout, for speed
  const walks = [];
  for (let game = 0; game < count; game += 1) {
    const model = models[game % models.length];
    const opened = new Promise((resolve) => {
      addEventListener("hashchange", resolve, { once: true });
    });
    location.hash = `way=${model}&game=${game}`;
    await opened;
    let current = observe("");
    const states = [current];
    while (current.possible.length > 0) {
      if (states.length > MAX_MOVES) {
        throw new Error(`${model} does not end: ${states.map((state) => state.move).join("")}`);
      }
      const move = current.possible[random(current.possible.length)];
      /** @type {HTMLElement | null} */ (document.querySelector(`[data-move="${move}"]`))?.click();
      current = observe(move);
      states.push(current);
    }
    walks.push({ model, states });
  }
  return walks;
};
