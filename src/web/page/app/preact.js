// Exports the parts of Preact that the page uses. index.html loads the vendored files, which define two globals.

/** @typedef {{ preact: typeof import("preact"), preactHooks: typeof import("preact/hooks") }} Vendored */

const { preact, preactHooks } = /** @type {Vendored} */ (/** @type {unknown} */ (globalThis));

export const { Fragment, h, options, render } = preact;
export const { useEffect, useErrorBoundary, useLayoutEffect, useMemo, useRef, useState } = preactHooks;
