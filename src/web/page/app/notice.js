// The short message at the bottom of the screen that reports the result of a change.

const SHOWN_MS = 6000;

let timer = 0;

/** @param {string} text */
export function notice(text) {
  document.getElementById("notice")?.replaceChildren(text);
  clearTimeout(timer);
  if (text) timer = setTimeout(() => notice(""), SHOWN_MS);
}
