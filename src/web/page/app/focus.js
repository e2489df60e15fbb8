// Keeps the keyboard focus in place when the page changes around it.

import { options } from "./preact.js";

/**
 * Returns a function that restores the present focus if it has been lost. If the focused element is gone by then,
 * the nearest section around it gets the focus, so that the next Tab continues from there.
 */
export function bookmarkFocus() {
  /** @type {HTMLElement[]} */
  const places = [];
  for (let it = document.activeElement; it instanceof HTMLElement && it !== document.body; it = it.parentElement) {
    places.push(it);
  }
  return () => {
    for (const place of places) {
      if (document.activeElement === document.body) place.focus({ preventScroll: true });
    }
  };
}

/** Restores the focus after each render. A browser drops it when a row is moved or removed. */
export function keepFocusAcrossRenders() {
  options.debounceRendering = (render) => queueMicrotask(() => {
    const restore = bookmarkFocus();
    render();
    restore();
  });
}

/**
 * Makes Tab and Shift+Tab wrap around inside `container`.
 * @param {HTMLElement} container
 * @param {KeyboardEvent} event
 */
export function trapTab(container, event) {
  if (event.key !== "Tab") return;
  /** @type {HTMLElement[]} */
  const stops = Array.from(container.querySelectorAll("a[href], :is(button, input, select, textarea):enabled"));
  const [edge, other] = event.shiftKey ? [stops[0], stops.at(-1)] : [stops.at(-1), stops[0]];
  if (event.target !== edge && event.target !== container) return;
  event.preventDefault();
  other?.focus();
}
