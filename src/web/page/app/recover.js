// Reloads the page if one of its files fails to load, which would otherwise leave it blank. It is a classic script
// without imports, so that it runs before the others and depends on none of them.

{
  const RELOADED_KEY = "meshwork-reloaded";
  /** A second failure within this time is shown instead, so that a lasting fault causes no loop. */
  const RELOAD_EVERY_MS = 60_000;
  let isIncomplete = false;

  // These events do not bubble.
  addEventListener("error", ({ target }) => {
    isIncomplete ||= target instanceof HTMLScriptElement || (target instanceof HTMLLinkElement && target.rel === "stylesheet");
  }, { capture: true });

  addEventListener("load", () => {
    if (!isIncomplete) return;
    if (Date.now() - Number(sessionStorage.getItem(RELOADED_KEY)) > RELOAD_EVERY_MS) {
      sessionStorage.setItem(RELOADED_KEY, String(Date.now()));
      return location.reload();
    }
    const warning = Object.assign(document.createElement("p"), { className: "callout red", role: "alert" });
    warning.textContent = "Some files of this page failed to load. Check the connection to the node, then reload the page.";
    document.querySelector("main")?.prepend(warning);
  });
}
