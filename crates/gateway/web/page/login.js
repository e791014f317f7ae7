// The page to sign in.
import { html, nothing } from './view.js';
import * as provider from './provider.js';
import { signIn } from './requests.js';
import { attempt, state } from './state.js';
import { copyable } from './widgets.js';

const form = { problem: undefined, isBusy: false, usesKey: true };

async function submit(event) {
  event.preventDefault();
  const fields = Object.fromEntries(new FormData(event.target));
  // A pasted id often brings a space along. A secret can really begin or end with one.
  fields.id &&= fields.id.trim();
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
  <input name=${name} type=${kind} required autocomplete=${kind === 'text' ? 'username' : 'current-password'}
    autocapitalize="none" spellcheck="false"></label>`;

const credentials = () => html`<form @submit=${submit}>
  ${form.usesKey
    ? html`${field('id', 'Access key ID', 'text')}${field('secret', 'Secret access key', 'password')}`
    : [field('token', 'Admin token', 'password')]}
  ${form.problem ? html`<p class="risk" role="alert">${form.problem}</p>` : nothing}
  <p class="buttons"><button class="main" ?disabled=${form.isBusy}>Sign in</button>
    <button type="button" class="link" @click=${() => choose(!form.usesKey)}>
      ${form.usesKey ? 'Use the admin token' : 'Use an access key'}</button></p>
  <p class="soft small">Or run <code>kvfs ui</code>. It prints a link that signs you in.</p>
</form>`;

/** Without encryption, everybody on the way could read the secret. */
const refusal = () => html`<p>This connection has no encryption, so the page does not ask for your key. There are four
    ways in.</p>
  <ul class="ways">
    <li><h2>A link</h2><p>Run this on the server. It prints a link that signs you in.</p>${copyable('kvfs ui')}</li>
    <li><h2>A tunnel</h2><p>Run this here, and open <a href="http://localhost:9900/ui/">localhost:9900/ui/</a>.</p>
      ${copyable(`ssh -N -L 9900:${location.hostname}:${location.port || 80} ${location.hostname.replace(/[[\]]/g, '')}`)}</li>
    <li><h2>TLS</h2><p>Start the server with the directory of its certificate.</p>${copyable('kvfs server --tls-dir certs')}</li>
    <li><h2>A network that you trust</h2><p>With this setting, the page asks for your key without encryption.</p>
      ${copyable('KVFS_UI_PLAIN_HTTP=true kvfs server')}</li>
  </ul>`;

const withoutTls = () => provider.allowsPlainHttp
  ? html`<p class="banner">This connection has no encryption, so others on the network can read your secret.</p>
    ${credentials()}`
  : refusal();

export const view = reason => html`<main id="main" class="login">
  <img src="mark.svg" alt="" width="40" height="40"><h1>Sign in to kvfs</h1>
  ${reason ? html`<p>${reason}</p>` : nothing}
  ${provider.view()}
  ${isSecureContext ? credentials() : withoutTls()}
</main>`;
