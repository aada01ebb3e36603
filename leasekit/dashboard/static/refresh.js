// Replace the page's content every few seconds, except while the user is working with it.

const INTERVAL_MS = 5000;
const control = document.getElementById("refresh");
const checkbox = control.querySelector("input");
const label = control.querySelector("span");

// A form must not change under the pointer, and nothing that the user has entered may be lost.
function isInUse() {
  const main = document.querySelector("main");
  const isEdited = (field) => field.value !== field.defaultValue;
  const isChanged = (option) => option.selected !== option.defaultSelected && option.value;
  return (
    main.querySelector(":focus, form:hover, details[open], input:checked") !== null ||
    [...main.querySelectorAll("input, textarea")].some(isEdited) ||
    [...main.querySelectorAll("option")].some(isChanged) ||
    !getSelection().isCollapsed
  );
}

async function refresh() {
  if (isInUse()) return "Refresh (waits for you)";
  const response = await fetch(location.href, { signal: AbortSignal.timeout(60_000) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const fresh = page.getElementById("age")?.closest("main");
  if (!fresh) throw new Error("not a page of the dashboard");
  if (!isInUse()) {
    const offset = document.querySelector(".scroll")?.scrollLeft;
    document.querySelector("main").replaceWith(fresh);
    document.title = page.title;
    fresh.querySelector(".scroll")?.scrollTo({ left: offset });
  }
  return "Refresh";
}

async function repeat() {
  if (checkbox.checked && !document.hidden) {
    try {
      label.textContent = await refresh();
      control.className = "";
    } catch {
      label.textContent = "Refresh has failed: this page is out of date";
      control.className = "failed";
    }
  }
  setTimeout(repeat, INTERVAL_MS);
}

control.hidden = false;
setTimeout(repeat, INTERVAL_MS);
