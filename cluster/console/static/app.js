// The frame around all pages: navigation, the cluster's health, the user's preferences, and the state of the connection.
import { Login } from "./login.js";
import { loadPage, SECTIONS } from "./pages.js";
import { Shortcuts } from "./shortcuts.js";
import { request } from "./ui/api.js";
import { Ago, Badge, Choice, Empty, Failure, Notice, Page, ToneIcon } from "./ui/components.js";
import { ActionButton, toast, Toasts } from "./ui/dialog.js";
import { sentence, zone } from "./ui/format.js";
import { connection, useCurrentHealth, useLive } from "./ui/live.js";
import { currentUrl, navigate } from "./ui/location.js";
import { html, render, useEffect, useState, useStore } from "./ui/preact.js";
import { chooseZone, isDark, toggleTheme } from "./ui/preferences.js";
import { arrival, leaveLostNode, loadSession, session, useSession } from "./ui/session.js";

const RETRY_MS = 1000;
const SUN = "M8 5.2a2.8 2.8 0 1 0 0 5.6 2.8 2.8 0 0 0 0-5.6M8 1v1.5M8 13.5V15M1 8h1.5M13.5 8H15M3 3l1 1M12 12l1 1M3 13l1-1M12 4l1-1";
const MOON = "M13.5 9.5A6 6 0 0 1 6.5 2.5a6 6 0 1 0 7 7";

function Icon({ path }) {
  return html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${path} /></svg>`;
}

function Navigation({ sections }) {
  const first = `/${useStore(currentUrl).pathname.split("/")[1]}`;
  const { node_id, version } = useSession();
  return html`<nav class="sidebar" aria-label="Main">
    <a class="brand" href="/"><img src="/static/icon.svg" alt="" width="24" height="24" />Ottla</a>
    <div class="sections">
      ${sections.map(
        ({ href, label, heading, icon }) => html`${heading && html`<span class="heading">${heading}</span>`}
          <a href=${href} aria-current=${href === first ? "page" : undefined}><${Icon} path=${icon} />${label}</a>`,
      )}
    </div>
    <p class="served">Served by node ${node_id}<br />Ottla ${version} · <a href="/api/v1/openapi.json">API</a></p>
  </nav>`;
}

function Header({ sections }) {
  const { principal, can_log_out, read_only } = useSession();
  const { data, error } = useLive("/health");
  const health = useCurrentHealth(data, error);
  const dark = useStore(isDark);
  const logOut = () => request("DELETE", "/session").then(() => location.reload());
  return html`<header class="topbar">
    <div class="health" role="status">
      ${health && html`<a href="/"><${ToneIcon} tone=${health.level} /><span>${health.sentence}</span></a>`}
    </div>
    ${read_only && html`<${Badge}>Read-only<//>`}
    <${Choice} label="Time zone" options=${[["local", "Local"], ["utc", "UTC"]]} value=${zone.value} onChange=${chooseZone} />
    <button type="button" class="quiet" aria-label=${dark ? "Light theme" : "Dark theme"} title="Change the theme" onClick=${toggleTheme}>
      <${Icon} path=${dark ? SUN : MOON} />
    </button>
    <${Shortcuts} sections=${sections} />
    ${principal !== "User:ANONYMOUS" && html`<span class="user optional">${principal.replace(/^User:/, "")}</span>`}
    ${can_log_out && html`<${ActionButton} class="small" action=${logOut}>Log out<//>`}
  </header>`;
}

function CurrentPage() {
  const { pathname } = useStore(currentUrl);
  const [shown, setShown] = useState({});
  const isConnected = !useStore(connection).lostAt;
  useEffect(() => {
    let isWanted = true;
    const show = (result) => {
      if (!isWanted) return;
      setShown({ pathname, ...result });
      if (!shown.pathname) return;
      scrollTo(0, 0);
      document.getElementById("main").focus({ preventScroll: true });
    };
    loadPage(pathname).then((page) => show({ page }), (error) => show({ error }));
    return () => (isWanted = false);
  }, [pathname]);
  // A browser does not try a second time to load a module.
  useEffect(() => void (shown.error && isConnected && location.reload()), [isConnected]);
  if (shown.pathname !== pathname) return null;
  if (shown.error) return html`<${Page} title="This page cannot be loaded"><${Failure} error=${shown.error} /><//>`;
  if (!shown.page) return html`<${Page} title="Not found"><${Empty} title="There is no page at this address." /><//>`;
  return html`<${shown.page.View} key=${pathname} ...${shown.page.variables} />`;
}

function Console() {
  const { node_id, lab_enabled } = useSession();
  const { lostAt, attempts, status, message } = useStore(connection);
  const current = useLive("/session").data;
  useEffect(() => void (current && session.set(current)), [current]);
  useEffect(() => void (lostAt && leaveLostNode(status)), [attempts]);
  const sections = SECTIONS.filter((each) => lab_enabled || each.href !== "/lab");
  // A new key renders all times again.
  const key = useStore(zone);
  return html`<a class="skip" href="#main">Skip to the content</a>
    <${Navigation} sections=${sections} />
    <div class="content">
      <${Header} sections=${sections} />
      <main id="main" tabindex="-1" class=${lostAt ? "stale" : ""}>
        ${lostAt > 0 &&
        html`<${Notice} tone="warning" role="alert" title=${status ? sentence(message) : `Node ${node_id} is not responding.`}>
          The last update was <${Ago} ms=${lostAt} />. This page resumes as soon as a node responds.
        <//>`}
        <${CurrentPage} key=${key} />
        <${Toasts} />
      </main>
    </div>`;
}

function App({ needsLogin }) {
  const { status } = useStore(connection);
  const [isLoggedOut, setLoggedOut] = useState(needsLogin);
  useEffect(() => void (status === 401 && setLoggedOut(true)), [status]);
  return isLoggedOut ? html`<${Login} />` : html`<${Console} />`;
}

function show(content) {
  const root = document.getElementById("app");
  root.querySelector(":scope > .starting")?.remove();
  render(content, root);
}

async function start() {
  try {
    await loadSession();
  } catch (error) {
    if (error.status === 401) return show(html`<${App} needsLogin />`);
    setTimeout(start, RETRY_MS);
    return show(html`<main class="login"><${Failure} error=${error} /></main>`);
  }
  if (currentUrl.value.pathname === "/login") navigate("/", { replace: true });
  show(html`<${App} />`);
  const from = Number.parseInt(arrival.get("from"));
  if (from >= 0) toast(`This page has moved from node ${from} to node ${session.value.node_id}.`, "accent");
}

// The page's module loads while the session does. `CurrentPage` asks for it again and reports a failure.
loadPage(currentUrl.value.pathname).catch(() => {});
start();
