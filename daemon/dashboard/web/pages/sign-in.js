// The page for a visitor without a session.

import { html, useState } from "../vendor/htm-preact.js";
import { signIn, usesLink } from "../api.js";
import { Notice } from "../ui.js";

const PRINT_TOKEN = "kubectl config view --raw --minify -o jsonpath='{..token}'";

export function SignIn({ refusal, done }) {
  const [error, setError] = useState(refusal);
  const submit = (event) => {
    event.preventDefault();
    signIn(event.target.elements.token.value.trim().replace(/^Bearer /, "")).then(done, setError);
  };
  const byLink = html`
    <p>Open the whole link that this command prints. Each run has a new one. The administrator puts <code>sudo</code> before it.</p>
    <pre class="text">gaggle dashboard</pre>
  `;
  const byToken = html`
    <p>Paste the token of your kubeconfig. You get the same rights as with kubectl.</p>
    <pre class="text">${PRINT_TOKEN}</pre>
    <form onSubmit=${submit}>
      <label>Token <input name="token" type="password" autocomplete="off" required /></label>
      <button class="primary">Sign in</button>
    </form>
    <p class="muted"><code>gaggle dashboard</code> needs no token and gives no certificate warning.</p>
  `;
  const why =
    error?.message === "Unauthorized"
      ? "The token is wrong, expired or revoked. Get a new kubeconfig."
      : error?.message;
  return html`
    <main class="sign-in card">
      <h1 class="brand"><img src="/dashboard/icon.svg" alt="" />Sign in to gaggle</h1>
      ${why && html`<${Notice} tone="bad">${why}<//>`} ${usesLink ? byLink : byToken}
    </main>
  `;
}
