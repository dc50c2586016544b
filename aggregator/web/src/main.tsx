/**
 * The entry point of the web UI. It loads the session, and then renders the header and the page that
 * the URL selects.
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
import { areShortcutsShown, Shortcuts } from "./components/shortcuts";
import { Message } from "./components/states";
import { toggleUtc } from "./format";
import { listenForKeys, useKeys } from "./keys";
import { PAGES, pageOf } from "./pages";
import { LoginForm, LoginPage } from "./pages/login";
import { interceptLinks, navigate, path, redirectOf } from "./url";

const RETRY_MS = 5_000;

function App() {
  const page = pageOf(path.value);
  useEffect(() => {
    document.title = `${page?.name ?? "Log in"} - Tiercel`;
  }, [page?.name]);

  if (session.value === undefined) return <Unavailable />;
  if (session.value === null || path.value === "/login") return <LoginPage />;

  return (
    <>
      <Header />
      <Banners />
      {page ? <page.component key={page.path} /> : <UnknownPage />}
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
    <Message title="The aggregator does not respond">
      <p>
        The page tries again every few seconds. Other members of the cluster show the same pages.
      </p>
    </Message>
  );
}

/** A login form in a dialog above the page, so that the page keeps its unsaved input. */
function ExpiredSession() {
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} aria-label="Session expired" onCancel={(event) => event.preventDefault()}>
      <p class="quiet">Your session has expired. The page keeps its content.</p>
      <LoginForm />
    </dialog>
  );
}

function GlobalKeys() {
  useKeys({
    ...Object.fromEntries(PAGES.map((page) => [`g ${page.key}`, () => navigate(pageLink(page))])),
    u: toggleUtc,
    "?": () => {
      areShortcutsShown.value = true;
    },
  });
  return null;
}

function UnknownPage() {
  return (
    <Message title="Unknown page">
      <p>No page has the path {path.value}.</p>
    </Message>
  );
}

const moved = redirectOf(path.value, location.hash);
if (moved) navigate(moved, true);
applyTheme();
interceptLinks();
listenForKeys();
await loadSession();
render(<App />, document.getElementById("app") as HTMLElement);
