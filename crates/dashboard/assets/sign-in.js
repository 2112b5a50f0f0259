// The form to sign in. The node exchanges the token for a cookie that scripts cannot read.

import { problemOf, request, send } from "./api.js";
import { rightsText } from "./rights.js";
import { html, useEffect, useState } from "./ui.js";
import { ROOT } from "./urls.js";

/** @typedef {{ hasCookie: boolean, token?: import("./types.js").Token }} Session */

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

/** @returns {Promise<Session>} */
async function readSession() {
  // Without an answer there may be a cookie.
  const cookie = request("GET", PATH).catch(() => ({ signed_in: true }));
  const identity = await request("GET", "/v1/identity").catch(() => undefined);
  return { hasCookie: (await cookie).signed_in, token: identity?.name ? identity : undefined };
}

/** Who is signed in. `null` until the node has answered. */
export function useSession() {
  const [session, setSession] = useState(/** @type {Session | null} */ (null));
  useEffect(() => {
    void readSession().then(setSession);
  }, []);
  return session;
}

/**
 * The token of the user, and the button that removes the cookie.
 * @param {{ session: Session | null }} props
 */
export function SignedIn({ session }) {
  const { hasCookie, token } = session ?? {};
  if (!hasCookie && !token) return null;
  const signOut = async () => {
    await send(PATH, { method: "DELETE" });
    location.reload();
  };
  return html`
    <span class="user">
      ${token && html`<span><bdi>${token.name}</bdi> (${rightsText(token)})</span>`}
      ${hasCookie && html`<button class="link" onClick=${signOut}>Sign out</button>`}
    </span>
  `;
}
