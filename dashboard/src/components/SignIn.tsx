// Asks for a credential when the page was opened directly on a gateway.

import { useState } from "preact/hooks";
import { signIn } from "../api/client";
import { Page } from "./layout";

export function SignIn({ refused }: { refused: boolean }) {
  const [credential, setCredential] = useState("");
  return (
    <main class="sign-in">
      <Page title="Sign in">
        <form
          onSubmit={(event) => {
            event.preventDefault();
            signIn(credential.trim());
          }}
        >
          {refused && (
            <p class="value critical" role="alert">
              The gateway refused this credential. It is expired, revoked or from another cluster.
            </p>
          )}
          <label for="credential">Credential</label>
          <input
            id="credential"
            type="password"
            autocomplete="off"
            required
            pattern="\s*[!-~]+\s*"
            title="One word of ASCII characters"
            value={credential}
            onInput={(event) => setCredential(event.currentTarget.value)}
          />
          <button type="submit" class="primary">
            Sign in
          </button>
          <p class="muted">
            The role viewer is enough, and <code>causeway credential create</code> makes a
            credential. It is kept until you close this tab. <code>causeway dashboard</code> signs
            in for you.
          </p>
        </form>
      </Page>
    </main>
  );
}
