/**
 * Play games at random by pressing the page's own buttons; give what it showed after each move.
 *
 * @param {[string[], number, number]} asked the ways to play, a seed, and how many games
 */
async ([ways, seed, count]) => {
  const random = (/** @type {number} */ below) => {
    seed = (Math.imul(seed, 1103515245) + 12345) & 0x7fffffff;
    return (seed >>> 8) % below;
  };
  let lost = 0;
  const shown = (/** @type {string} */ move) => {
    const address = new URLSearchParams(location.hash.slice(1));
    /** @type {NodeListOf<HTMLElement>} */
    const possible = document.querySelectorAll('[data-move][aria-disabled="false"]');
    const broken = [...document.querySelectorAll(".indicator.violated")].map(
      (light) => light.classList[1],
    );
    const verdict = document.querySelector("#status")?.textContent ?? "";
    const isNew = broken.length > lost;
    lost = broken.length;
    return {
      move,
      seen: address.get("seen") ?? "",
      possible: [...possible].map((button) => button.dataset.move ?? "").sort(),
      broken: broken.sort(),
      explained: isNew && / prevented/.test(verdict),
    };
  };
  const LONGEST = 60; // moves; a page that has stopped answering would go on for ever
  document.body.hidden = true; // nobody looks, so that nothing needs to be laid out
  const walks = [];
  for (let game = 0; game < count; game += 1) {
    const way = ways[game % ways.length];
    const opened = new Promise((resolve) => {
      addEventListener("hashchange", resolve, { once: true });
    });
    location.hash = `way=${way}&game=${game}`;
    await opened;
    let now = shown("");
    const states = [now];
    while (now.possible.length > 0) {
      if (states.length > LONGEST) {
        throw new Error(`${way} does not end: ${states.map((state) => state.move).join("")}`);
      }
      const move = now.possible[random(now.possible.length)];
      /** @type {HTMLElement | null} */ (document.querySelector(`[data-move="${move}"]`))?.click();
      now = shown(move);
      states.push(now);
    }
    walks.push({ way, states });
  }
  return walks;
};
