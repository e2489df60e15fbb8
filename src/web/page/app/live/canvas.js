// Prepares canvases for drawing. Their unit is the rem, so drawings grow with the text.

import { useLayoutEffect, useRef } from "../preact.js";
import { Shared } from "../shared.js";

/** @typedef {{ x: number, y: number }} Spot */
/** @typedef {ReturnType<typeof surface>} Surface */

const COLOURS = ["card", "edge", "text", "muted", "green", "yellow", "grey", "red", "blue", "orange", "purple"];

/** Counts the changes of the window's size and of the colour scheme, which outdate every drawing. */
const restyles = new Shared(0);
const restyle = () => restyles.set(restyles.value + 1);
addEventListener("resize", restyle);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", restyle);

/**
 * A hook that returns the `ref` for a canvas, and calls `draw` whenever the drawing is out of date.
 * @param {(canvas: HTMLCanvasElement) => void} draw
 * @param {unknown[]} inputs The values that the drawing depends on.
 */
export function useCanvas(draw, inputs) {
  const ref = useRef(/** @type {HTMLCanvasElement | null} */ (null));
  useLayoutEffect(() => void (ref.current && draw(ref.current)), [restyles.use(), ...inputs]);
  return ref;
}

/**
 * Returns the pointer's position on a canvas, and the size of that canvas.
 * @param {PointerEvent} event
 */
export function pointerOf({ offsetX, offsetY, currentTarget }) {
  const { clientWidth, clientHeight } = /** @type {Element} */ (currentTarget);
  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  return { x: offsetX / rem, y: offsetY / rem, width: clientWidth / rem, height: clientHeight / rem };
}

/**
 * Clears `canvas`, at the size that `shown` has on the screen.
 * @param {HTMLCanvasElement} canvas
 * @param {Element} shown
 */
export function surface(canvas, shown = canvas) {
  const style = getComputedStyle(document.documentElement);
  const colours = Object.fromEntries(COLOURS.map((name) => [name, style.getPropertyValue(`--${name}`)]));
  const scale = parseFloat(style.fontSize) * devicePixelRatio;
  const [wide, high] = [shown.clientWidth, shown.clientHeight].map((length) => Math.max(1, Math.round(length * devicePixelRatio)));
  // Setting a size resets the canvas's buffer, even if the size is the same.
  if (canvas.width !== wide || canvas.height !== high) Object.assign(canvas, { width: wide, height: high });
  const [width, height] = [wide / scale, high / scale];
  const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d", { alpha: false }));
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  Object.assign(pen, { fillStyle: colours.card, globalAlpha: 1, textBaseline: "middle" });
  pen.font = `${0.8 * scale}px ${style.fontFamily}`;
  pen.fillRect(0, 0, width, height);

  /**
   * Writes on a patch of the background, and within the canvas.
   * @param {string} words
   * @param {number} x
   * @param {number} y
   * @param {string} colour
   * @param {number} align From 0 for left to 1 for right.
   */
  function text(words, x, y, colour, align = 0.5) {
    const long = pen.measureText(words).width / scale;
    const left = Math.max(0, Math.min(x - align * long, width - long));
    pen.fillStyle = colours.card;
    pen.fillRect(left - 0.15, y - 0.5, long + 0.3, 1);
    pen.fillStyle = colour;
    pen.resetTransform();
    pen.fillText(words, left * scale, y * scale);
    pen.setTransform(scale, 0, 0, scale, 0, 0);
  }

  /**
   * @param {Spot[]} points
   * @param {string} colour
   * @param {number} lineWidth
   */
  function line(points, colour, lineWidth) {
    Object.assign(pen, { strokeStyle: colour, lineWidth }).beginPath();
    for (const { x, y } of points) pen.lineTo(x, y);
    pen.stroke();
  }

  return { pen, width, height, colours, text, line };
}
