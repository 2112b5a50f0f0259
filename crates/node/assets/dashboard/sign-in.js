// The form to sign in. The node exchanges the token for a cookie that scripts cannot read.

import { problemOf, request, send } from "./api.js";
import { html, useEffect, useState } from "./ui.js";
import { ROOT } from "./urls.js";

const PATH = `/ui/session?${new URLSearchParams({ path: ROOT })}`;

export function SignIn() {
  const [refusal, setRefusal] = useState("");
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const body = JSON.stringify({ token: String(form.get("token")).trim() });
    const headers = { "content-type": "application/json" };
    try {
      const response = await send(PATH, { method: "POST", headers, body });
      if (response.ok) location.reload();
      else setRefusal((await problemOf(response)).message);
    } catch {
      setRefusal("This node does not answer.");
    }
  };
  return html`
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

/** The button that removes the cookie, if this browser has one. */
export function SignOut() {
  const [isSignedIn, setSignedIn] = useState(false);
  useEffect(() => {
    // Without an answer there may be a cookie.
    request("GET", PATH).then((session) => setSignedIn(session.signed_in), () => setSignedIn(true));
  }, []);
  const signOut = async () => {
    await send(PATH, { method: "DELETE" });
    location.reload();
  };
  return isSignedIn ? html`<button class="link" onClick=${signOut}>Sign out</button>` : null;
}
