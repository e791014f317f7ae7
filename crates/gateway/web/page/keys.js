// Access keys for S3, and the keys that sign URLs of the native API.
import { html, nothing } from './view.js';
import { ask, field } from './dialog.js';
import { admin } from './requests.js';
import { state } from './state.js';
import { count, moment } from './text.js';

let keys = [];
let urlKeys = [];

export async function load() {
  const [access, url] = await Promise.all([admin('GET', 'keys'), admin('GET', 'urlkey')]);
  [keys, urlKeys] = [access, url.kids];
}

const hex = bytes => [...bytes].map(byte => byte.toString(16).padStart(2, '0')).join('');

/** Returns the access key id that belongs to a secret. The commands of kvfs derive it in the same way. */
async function idOf(secret) {
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(secret));
  return `KV${hex(new Uint8Array(digest)).slice(0, 18).toUpperCase()}`;
}

async function create({ user }) {
  const secret = hex(crypto.getRandomValues(new Uint8Array(32)));
  const id = await idOf(secret);
  keys = await admin('POST', 'keys', { id, secret, user });
  show(user, id, secret);
}

/** Shows a new key. Nobody can read its secret later. */
export function show(user, id, secret) {
  const lines = [
    `export AWS_ACCESS_KEY_ID=${id}`,
    `export AWS_SECRET_ACCESS_KEY=${secret}`,
    'export AWS_REGION=us-east-1',
    `export AWS_ENDPOINT_URL=${location.origin}`,
  ].join('\n');
  ask({
    title: `The key of ${user}`,
    body: html`<p>Copy the secret now. It is not shown again.</p>
      <dl class="facts secret">
        <div><dt>Access key ID</dt><dd><code>${id}</code></dd></div>
        <div><dt>Secret access key</dt><dd><code>${secret}</code></dd></div>
      </dl>
      <p>For <code>aws</code>, boto3 and others:</p>
      <pre tabindex="0">${lines}</pre>
      <p><button type="button" @click=${() => navigator.clipboard.writeText(lines)}>Copy these lines</button></p>`,
  });
}

const begin = () => ask({
  title: 'Create an access key',
  body: isSecureContext
    ? html`<p>Each account owns the buckets that it creates. The account <code>admin</code> also owns those of
          <code>kvfs put</code>. For a key with fewer rights, add a user instead.</p>
        ${field('user', 'Account', { example: 'alice' })}`
    : html`<p>The secret would be sent without encryption. Use <code>kvfs keys create</code> instead, or set up
        TLS.</p>`,
  action: isSecureContext && 'Create',
  run: create,
});

async function enable({ id, is_enabled }) {
  keys = await admin('PUT', `keys?id=${id}&enabled=${!is_enabled}`);
  state.draw();
}

const remove = ({ id, user }) => ask({
  title: `Remove the key ${id}?`,
  body: html`<p>Programs that use it are refused from now on. The buckets of ${user} remain.</p>
    ${keys.some(key => key.user === user && key.id !== id) ? '' : html`<p>This is the last key of ${user}. A later key
      with this name gets the same buckets and rights.</p>`}`,
  action: 'Remove the key',
  run: async () => { keys = await admin('DELETE', `keys?id=${id}`); },
});

const removeUrlKey = ({ kid }) => ask({
  title: `Remove the URL key ${kid}?`,
  body: html`<p>All links that were signed with it stop working.</p>`,
  action: 'Remove the key',
  run: async () => {
    await admin('DELETE', `urlkey?kid=${encodeURIComponent(kid)}`);
    await load();
  },
});

const table = (headings, rows) => html`<table class="list">
  <thead><tr>${headings.map(text => html`<th>${text}</th>`)}<th><span class="hidden">Actions</span></th></tr></thead>
  <tbody>${rows}</tbody>
</table>`;

const button = (text, name, run) =>
  html`<button class="quiet" aria-label=${`${text} ${name}`} @click=${run}>${text}</button>`;

const row = key => html`<tr>
  <td><strong>${key.user}</strong></td>
  <td><code>${key.id}</code> ${key.is_enabled ? nothing : html`<span class="risk small">disabled</span>`}</td>
  <td class="soft">${moment(key.created_at)}</td>
  <td class="actions">${button(key.is_enabled ? 'Disable' : 'Enable', key.id, () => enable(key))}${
    button('Remove', key.id, () => remove(key))}</td>
</tr>`;

const urlKeyRow = key => html`<tr>
  <td><strong>${key.kid}</strong> ${key.is_primary ? html`<span class="soft small">primary</span>` : nothing}</td>
  <td class="soft">${moment(key.created_at)}</td>
  <td class="actions">${key.is_primary ? nothing : button('Remove', key.kid, () => removeUrlKey(key))}</td>
</tr>`;

export const view = () => html`<header class="head">
    <h1>${keys.length ? count(keys.length, 'access key') : 'There are no access keys yet.'}</h1>
    <button class="main" @click=${begin}>Create an access key</button>
  </header>
  ${keys.length ? table(['Account', 'Access key ID', 'Created'], keys.map(row)) : nothing}
  <section class="further">
    <header><h2>Keys that sign URLs</h2></header>
    <p class="soft">Links of <code>kvfs sign</code> are signed with the primary key. <code>kvfs urlkey rotate</code>
      adds a new one.</p>
    ${table(['Name', 'Created'], urlKeys.map(urlKeyRow))}
  </section>`;
