// The page to sign in.
import { html, nothing } from './view.js';
import * as provider from './provider.js';
import { signIn } from './requests.js';
import { attempt, state } from './state.js';

const form = { problem: undefined, isBusy: false, usesKey: false };

async function submit(event) {
  event.preventDefault();
  const fields = Object.fromEntries(new FormData(event.target));
  const isIn = await attempt(form, async () => {
    await signIn(fields);
    return true;
  });
  if (isIn) state.begin();
}

function choose(usesKey) {
  Object.assign(form, { usesKey, problem: undefined });
  state.draw();
}

const field = (name, label, kind) => html`<label class="field"><span>${label}</span>
  <input name=${name} type=${kind} required autocomplete="off" spellcheck="false"></label>`;

const credentials = () => html`<form @submit=${submit}>
  ${form.usesKey
    ? [field('id', 'Access key ID', 'text'), field('secret', 'Secret access key', 'password')]
    : [field('token', 'Admin token', 'password')]}
  ${form.problem ? html`<p class="risk" role="alert">${form.problem}</p>` : nothing}
  <p class="buttons"><button class="main" ?disabled=${form.isBusy}>Sign in</button>
    <button type="button" class="link" @click=${() => choose(!form.usesKey)}>
      ${form.usesKey ? 'Use the admin token' : 'Use an access key'}</button></p>
</form>`;

/** Without encryption, everybody on the way could read the secret. */
const refusal = () => html`<p class="risk">This page came over a connection without encryption, so it does not ask for
  secrets. Use the link of <code>kvfs ui</code>, set up TLS, or set <code>KVFS_UI_PLAIN_HTTP=true</code>.</p>`;

const withoutTls = () => provider.allowsPlainHttp
  ? html`<p class="risk">This connection has no encryption, so others on the network can read your secret.</p>
    ${credentials()}`
  : refusal();

export const view = reason => html`<main id="main" class="login">
  <h1>Sign in</h1>
  ${reason ? html`<p>${reason}</p>` : nothing}
  ${provider.view()}
  <p>Run <code>kvfs ui</code> where the store runs. It prints a link that signs you in.</p>
  ${isSecureContext ? credentials() : withoutTls()}
</main>`;
