// The user's role, and signing in.

import { Failure, call, hasToken, setToken } from "./client.js";
import { ask } from "./dialog.js";
import { h, useEffect, useRef } from "./preact.js";
import { Shared } from "./shared.js";

/** @import { Session } from "./model.js" */

export const session = new Shared(/** @type {Session | undefined} */ (undefined));

/** A hook that returns whether the user may make changes. */
export const useIsOperator = () => session.use()?.role === "operator";

/**
 * A button that leads to a change. Users who may only view do not get it.
 * @param {{ of?: string, id?: string, class?: string, onClick: () => void, children: string }} props
 * `of` names the button's object for screen readers.
 */
export function ChangeButton({ of, children, ...rest }) {
  return useIsOperator() ? h("button", { type: "button", "aria-label": of && `${children} ${of}`, ...rest }, children) : null;
}

const tokenField = () => [
  h("label", null, "Token", h("input", { name: "token", type: "password", required: true, pattern: "\\s*[!-~]+\\s*", autocomplete: "off" })),
  h("p", { class: "muted" }, "The token is in the node's token file, or after ", h("code", null, "#token="), " in the URL printed at startup."),
];

/** @param {FormData} form */
const submitToken = (form) => setToken(String(form.get("token")).trim());

/** The form that replaces the view if even viewing requires a token. */
export function TokenForm() {
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  useEffect(() => form.current?.querySelector("input")?.focus(), []);
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  function onSubmit(event) {
    event.preventDefault();
    submitToken(new FormData(event.currentTarget));
  }
  return h("form", { id: "sign-in", ref: form, onSubmit }, tokenField(), h("div", { class: "buttons" }, h("button", { class: "primary" }, "Sign in")));
}

function askForToken() {
  /** @param {FormData} form */
  async function run(form) {
    submitToken(form);
    /** @type {Session} */
    const { role } = await call("GET", "session");
    if (role !== "operator") throw new Failure("this token does not allow changes", 403, "token");
    return "You can now make changes";
  }
  ask({ title: "Sign in to make changes", verb: "Sign in", run, children: tokenField() });
}

/** Shows who is signed in. A user of the embedding application signs in and out there. */
export function Account() {
  const current = session.use();
  if (!current) return null;
  const [isViewer, usesTokens] = [current.role === "viewer", current.user == null];
  return h("div", { id: "account" },
    current.user,
    isViewer && h("span", { class: "badge" }, "Read-only"),
    usesTokens && isViewer && h("button", { class: "link", onClick: askForToken }, "Sign in"),
    usesTokens && !isViewer && hasToken() && h("button", { class: "link", onClick: () => setToken(null) }, "Sign out"));
}
