// The modal dialog, and the confirmation that precedes every change.

import { notice } from "./notice.js";
import { Failure, Unanswered, refresh } from "./client.js";
import { bookmarkFocus, trapTab } from "./focus.js";
import { h, useLayoutEffect, useRef, useState } from "./preact.js";
import { Shared } from "./shared.js";
import { sentence } from "./text.js";

/** @import { ComponentChildren } from "preact" */

export const dialog = new Shared(/** @type {ComponentChildren} */ (null));

export const closeDialog = () => dialog.set(null);

/**
 * Shows its children as a modal dialog. Escape closes it, and the focus returns to where it was.
 * @param {{ title: string, children?: ComponentChildren }} props
 */
export function Dialog({ title, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const [restore, opened] = [bookmarkFocus(), element.current];
    opened?.showModal();
    /** @type {HTMLElement | null | undefined} */ (opened?.querySelector("input, select, textarea"))?.focus();
    return () => {
      opened?.close();
      queueMicrotask(restore);
    };
  }, []);
  /** @param {KeyboardEvent} event */
  const onKeyDown = (event) => element.current && trapTab(element.current, event);
  // The event also comes after unmounting, when another dialog may have taken this one's place.
  const onClose = () => element.current?.isConnected && closeDialog();
  return h("dialog", { ref: element, class: "card", "aria-labelledby": "dialog-title", onCancel: closeDialog, onClose, onKeyDown },
    h("h2", { id: "dialog-title" }, title),
    children);
}

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} verb The label of the button that makes the change.
 * @property {boolean} [isDangerous] Starts with the focus on the button that changes nothing.
 * @property {boolean} [isRepeatable] Confirming again after a lost response cannot make the change twice.
 * @property {(failure: Failure) => ComponentChildren} [remedy] Returns a way out of a failure, if there is one.
 * @property {ComponentChildren} children What the change will do, or the fields of a form.
 * @property {(form: FormData) => Promise<string>} run Makes the change, and returns the text of the notice.
 */

/**
 * A dialog that makes a change once it is confirmed. If the change fails, the dialog stays open and shows why.
 * @param {Question} props
 */
function Confirm({ title, verb, isDangerous = false, isRepeatable, remedy, children, run }) {
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState(/** @type {ComponentChildren} */ (null));

  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  async function onSubmit(event) {
    event.preventDefault();
    if (isBusy) return;
    const [form, shown] = [event.currentTarget, dialog.value];
    setBusy(true);
    try {
      notice(sentence(await run(new FormData(form))));
      if (dialog.value === shown) closeDialog();
    } catch (thrown) {
      const failure = Failure.of(thrown);
      const advice = isRepeatable ? "It is safe to confirm again." : "Check that before you confirm again.";
      const message = sentence(failure.message) + (failure instanceof Unanswered ? ` The change may have been made. ${advice}` : "");
      const input = form.elements.namedItem(failure.field ?? "");
      if (input instanceof HTMLElement) input.focus();
      if (dialog.value === shown) setError([message, " ", remedy?.(failure)]);
      else notice(message);
    }
    setBusy(false);
    refresh();
  }

  return h(Dialog, { title },
    h("form", { onSubmit },
      children,
      error && h("p", { class: "callout red", role: "alert" }, error),
      h("div", { class: "buttons" },
        h("button", { type: "button", onClick: closeDialog, autofocus: isDangerous }, "Go back"),
        h("button", { id: "confirm", class: isDangerous ? "danger" : "primary", "aria-disabled": isBusy, autofocus: !isDangerous }, verb))));
}

/** @param {Question} question */
export const ask = (question) => dialog.set(h(Confirm, { key: question.title, ...question }));
