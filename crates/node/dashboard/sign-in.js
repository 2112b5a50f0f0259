// What people see of their session: the form to sign in, and who is signed in.

import { request } from "./api.js";
import { rightsText } from "./scopes.js";
import { signIn } from "./session.js";
import { html, useEffect, useState } from "./ui.js";
import { ROOT } from "./urls.js";

/** @typedef {{ token?: import("./types.js").Token }} Identity */

function Brand() {
  return html`<header><a class="brand" href=${ROOT}>Brama</a></header>`;
}

export function SignIn() {
  const [refusal, setRefusal] = useState("");
  useEffect(() => document.getElementById("token")?.focus(), []);
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const problem = await signIn(String(form.get("token")).trim());
    if (problem === undefined) location.reload();
    else setRefusal(problem);
  };
  return html`
    <${Brand} />
    <main>
      <h1>Sign in</h1>
      <form class="sign-in" onSubmit=${submit}>
        <label for="token">Token</label>
        <input id="token" name="token" type="password" autocomplete="current-password" required />
        <button class="primary">Sign in</button>
      </form>
      <p class="problem" role="alert">${refusal}</p>
      <p class="note"><code>brama token create NAME --role operate</code> creates a token.</p>
    </main>
  `;
}

/**
 * Takes the place of a page that must be loaded again.
 * @param {{ heading: string }} props
 */
export function Waiting({ heading }) {
  return html`<${Brand} /><main><h1>${heading}</h1><p class="note">This page continues when its node answers.</p></main>`;
}

/** Who is signed in. `null` until the node has answered. */
export function useIdentity() {
  const [identity, setIdentity] = useState(/** @type {Identity | null} */ (null));
  useEffect(() => {
    const answer = request("GET", "/v1/identity").catch(() => undefined);
    void answer.then((token) => setIdentity(token?.name ? { token } : {}));
  }, []);
  return identity;
}

/**
 * The token of the user, and the button that ends the session.
 * @param {Identity & { signOut?: () => void }} props Without `signOut`, there is no session.
 */
export function SignedIn({ token, signOut }) {
  if (!signOut && !token) return null;
  return html`
    <span class="user">
      ${token && html`<span><bdi>${token.name}</bdi> (${rightsText(token)})</span>`}
      ${signOut && html`<button class="link" onClick=${signOut}>Sign out</button>`}
    </span>
  `;
}
