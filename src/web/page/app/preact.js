// Exports the parts of Preact that the page uses.

export { Fragment, h, options, render } from "../vendor/preact.js";
export { useEffect, useErrorBoundary, useLayoutEffect, useMemo, useRef, useState } from "../vendor/hooks.js";
