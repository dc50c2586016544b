/**
 * The web UI's entry point. Loads the session, then renders the header and the current page.
 *
 * `pages/index.ts` lists the pages. A page keeps its state in the URL (`url.ts`), reads data with
 * `useData` (`api/data.ts`), and sends changes with `change` (`api/client.ts`).
 */
import "./tokens.css";
import "./base.css";
import { render } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { isSessionExpired } from "./api/client";
import { useInterval } from "./api/data";
import { loadSession, session } from "./api/session";
import { Banners } from "./components/banners";
import { CommandMenu } from "./components/command-menu";
import { DecisionDialogs } from "./components/decisions";
import { applyTheme, Header, pageLink } from "./components/header";
import { isHelpOpen, Shortcuts } from "./components/shortcuts";
import { Message } from "./components/states";
import { toggleUtc } from "./format";
import { listenForKeys, useKeys } from "./keys";
import { findPage, PAGES } from "./pages";
import { LoginForm, LoginPage } from "./pages/login";
import { interceptLinks, navigate, path, redirectTarget } from "./url";

const RETRY_MS = 5_000;

function App() {
  const page = findPage(path.value);
  useEffect(() => {
    document.title = `${page?.name ?? "Log in"} - Tiercel`;
  }, [page?.name]);

  if (session.value === undefined) return <Unavailable />;
  if (session.value === null || path.value === "/login") return <LoginPage />;

  return (
    <>
      <Header />
      <Banners />
      {page ? <page.component key={page.path} /> : <NotFoundPage />}
      <GlobalKeys />
      <CommandMenu />
      <Shortcuts />
      <DecisionDialogs />
      {isSessionExpired.value && <ExpiredSession />}
    </>
  );
}

function Unavailable() {
  useInterval(loadSession, RETRY_MS);
  return (
    <Message title="The aggregator is not responding">
      <p>Retrying every few seconds. You can also open the UI on another cluster member.</p>
    </Message>
  );
}

/** Shows the login form in a modal, so that unsaved input on the page isn't lost. */
function ExpiredSession() {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} aria-label="Session expired" onCancel={(event) => event.preventDefault()}>
      <p class="quiet">Your session has expired. Log in to pick up where you left off.</p>
      <LoginForm />
    </dialog>
  );
}

function GlobalKeys() {
  useKeys({
    ...Object.fromEntries(PAGES.map((page) => [`g ${page.key}`, () => navigate(pageLink(page))])),
    u: toggleUtc,
    "?": () => {
      isHelpOpen.value = true;
    },
  });
  return null;
}

function NotFoundPage() {
  return (
    <Message title="Page not found">
      <p>There is no page at {path.value}.</p>
    </Message>
  );
}

const redirect = redirectTarget(path.value, location.hash);
if (redirect) navigate(redirect, true);
applyTheme();
interceptLinks();
listenForKeys();
await loadSession();
render(<App />, document.getElementById("app") as HTMLElement);
