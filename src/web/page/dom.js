// Elements, tables and canvases. Strings only ever become text nodes: the page's policy allows nothing else.

export const byId = (id) => document.getElementById(id);

export function element(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

/** Writes only what differs, so that selections stay and screen readers keep quiet. */
export function set(target, properties) {
  for (const [name, value] of Object.entries(properties)) {
    if (target[name] !== value) target[name] = value;
  }
}

export const say = (id, text) => set(byId(id), { textContent: text });

export { notice } from "./app/notice.js";

/** Keeps a child for each item, by its key: what stays is not made again, and keeps the focus. */
export function reconcile(parent, items, key, make, update = () => {}) {
  const wanted = new Map(items.map((item) => [key(item), item]));
  const present = new Map();
  for (const child of [...parent.children]) {
    if (wanted.has(child.dataset.key)) present.set(child.dataset.key, child);
    else child.remove();
  }
  let next = parent.firstElementChild;
  for (const [name, item] of wanted) {
    const child = present.get(name) ?? make(item);
    set(child.dataset, { key: name });
    update(child, item);
    if (child === next) next = next.nextElementSibling;
    else parent.insertBefore(child, next);
  }
}

const ROWS_MAX = 200;

/**
 * A table in the element `id`; returns a function that shows rows, or words where there are none.
 * A column is { title, text(row), style(row)?, number?, button(row)? }; `button` gives the properties of one.
 */
export function table(id, key, columns) {
  const aligned = (column) => (column.number ? "number" : "");
  const heads = columns.map((it) => element("th", { scope: "col", className: aligned(it) }, it.title));
  const body = element("tbody");
  const whole = element("table", { hidden: true }, element("thead", {}, element("tr", {}, ...heads)), body);
  const words = element("p", { className: "muted" });
  Object.assign(byId(id), { className: "table", role: "region", tabIndex: 0 }).replaceChildren(whole, words);

  const cell = (column) => element("td", {}, ...(column.button ? [element("button")] : []));
  const update = (line, row) => columns.forEach((column, at) => {
    const textContent = String(column.text(row));
    if (column.button) set(line.cells[at].firstChild, { textContent, ...column.button(row) });
    else set(line.cells[at], { textContent, className: `${aligned(column)} ${column.style?.(row) ?? ""}` });
  });
  return (rows, none) => {
    reconcile(body, rows.slice(0, ROWS_MAX), key, () => element("tr", {}, ...columns.map(cell)), update);
    set(whole, { hidden: rows.length === 0 });
    const more = rows.length > ROWS_MAX ? `and ${rows.length - ROWS_MAX} more` : "";
    set(words, { textContent: rows.length === 0 ? none : more });
  };
}

const COLOURS = ["card", "edge", "text", "muted", "green", "yellow", "grey", "red", "blue", "orange", "purple"];

/** Clears `canvas` at the size that `shown` has on the screen. Its unit is the rem, so drawings grow with the text. */
export function surface(canvas, shown = canvas) {
  const style = getComputedStyle(document.documentElement);
  const colours = Object.fromEntries(COLOURS.map((name) => [name, style.getPropertyValue(`--${name}`)]));
  const scale = parseFloat(style.fontSize) * devicePixelRatio;
  const pixels = (length) => Math.max(1, Math.round(length * devicePixelRatio));
  set(canvas, { width: pixels(shown.clientWidth), height: pixels(shown.clientHeight) });
  const [width, height] = [canvas.width / scale, canvas.height / scale];
  const pen = canvas.getContext("2d", { alpha: false });
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  Object.assign(pen, { fillStyle: colours.card, globalAlpha: 1, textBaseline: "middle" });
  pen.font = `${0.8 * scale}px ${style.fontFamily}`;
  pen.fillRect(0, 0, width, height);

  /** On a patch of the background, and within the canvas. `align` is 0 for left, to 1 for right. */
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

  function line(points, colour, lineWidth) {
    Object.assign(pen, { strokeStyle: colour, lineWidth }).beginPath();
    for (const { x, y } of points) pen.lineTo(x, y);
    pen.stroke();
  }

  return { pen, width, height, colours, text, line };
}
