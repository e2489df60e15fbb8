// State that several components share.

import { useLayoutEffect, useState } from "./preact.js";

/**
 * A value that renders its readers again when it is replaced.
 * @template T
 */
export class Shared {
  /** @type {Set<(value: T) => void>} */
  #readers = new Set();

  /** @param {T} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {T} value */
  set(value) {
    this.value = value;
    for (const reader of this.#readers) reader(value);
  }

  /** A hook that returns the current value. */
  use() {
    const [, setSeen] = useState(this.value);
    useLayoutEffect(() => {
      this.#readers.add(setSeen);
      setSeen(this.value);
      return () => this.#readers.delete(setSeen);
    }, []);
    return this.value;
  }
}
