// The login form, which replaces any page while the user has no session.
import { request } from "./ui/api.js";
import { Failure, Field } from "./ui/components.js";
import { useAction } from "./ui/dialog.js";
import { currentUrl } from "./ui/location.js";
import { html, PREFIX } from "./ui/preact.js";

export function Login() {
  const { run, busy, error } = useAction();
  function logIn(event) {
    event.preventDefault();
    const credentials = Object.fromEntries(new FormData(event.target));
    run(async () => {
      await request("POST", "/session", credentials);
      // A new page has no data of the previous user, and its security policy names the other nodes.
      if (currentUrl.value.pathname === "/login") location.replace(`${PREFIX}/`);
      else location.reload();
    });
  }
  return html`<main class="login">
    <form class="card card-body stack" onSubmit=${logIn}>
      <h1 class="row"><img src="/static/icon.svg" alt="" width="28" height="28" />Log in to Ottla</h1>
      <${Field} label="User" name="user" autocomplete="username" autofocus required />
      <${Field} label="Password" name="password" type="password" autocomplete="current-password" required />
      <${Failure} error=${error} />
      <button class="primary" disabled=${busy}>Log in</button>
      <p class="hint">Log in as one of the cluster's users. An administrator can add one with <code>ottla users create NAME</code>.</p>
    </form>
  </main>`;
}
