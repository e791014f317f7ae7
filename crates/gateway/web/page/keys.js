// Access keys for S3, and the keys that sign URLs of the native API.
import { html, nothing } from './view.js';
import { caller, carriesSecrets, endpoint, may } from './caller.js';
import { askToChange, button } from './controls.js';
import { ask, field } from './dialog.js';
import { command } from './names.js';
import { admin } from './requests.js';
import { count, moment } from './text.js';
import { copyable, exactly, named } from './widgets.js';

export async function load() {
  const [access, url] = await Promise.all([admin('GET', 'keys/all'), may('root') && admin('GET', 'urlkey')]);
  return () => view(access, url.kids);
}

const hex = bytes => [...bytes].map(byte => byte.toString(16).padStart(2, '0')).join('');

/** Returns the access key id that belongs to a secret. The commands of kvfs derive it in the same way. */
async function idOf(secret) {
  const digest = await crypto.subtle?.digest('SHA-256', new TextEncoder().encode(secret))
    ?? crypto.getRandomValues(new Uint8Array(9));
  return `KV${hex(new Uint8Array(digest)).slice(0, 18).toUpperCase()}`;
}

async function create({ user }) {
  const secret = hex(crypto.getRandomValues(new Uint8Array(32)));
  const id = await idOf(secret);
  await admin('POST', 'keys', { id, secret, user });
  show(user, id, secret);
}

/** Shows a new key. Nobody can read its secret later. */
export function show(user, id, secret) {
  const lines = [
    `export AWS_ACCESS_KEY_ID=${id}`,
    `export AWS_SECRET_ACCESS_KEY=${secret}`,
    `export AWS_REGION=${caller().region}`,
    `export AWS_ENDPOINT_URL=${endpoint()}`,
  ].join('\n');
  ask({
    title: `The key of ${user}`,
    body: html`<p>Copy or download the key now. Its secret is not shown again.</p>
      <dl class="facts secret">
        <div><dt>Access key ID</dt><dd>${copyable(id, 'the access key ID')}</dd></div>
        <div><dt>Secret access key</dt><dd>${copyable(secret, 'the secret')}</dd></div>
      </dl>
      <p>For <code>aws</code>, boto3 and others:</p>
      ${copyable(lines, 'these lines')}
      <p><button type="button" @click=${() => save(`${user}.env`, `${lines}\n`)}>Download these lines</button></p>`,
  });
}

/** @type {(name: string, content: string) => void} Saves a file without a request, so that the secret stays here. */
function save(name, content) {
  const href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  // The browser has read it long before.
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

const begin = () => askToChange({
  title: 'Create an access key',
  body: carriesSecrets()
    ? html`<p>Each account owns the buckets that it creates. The account <code>admin</code> also owns those of
          <code>kvfs put</code>. For a key with fewer permissions, add a user instead.</p>
        ${field('user', 'Account', { example: 'alice' })}`
    : html`<p>The secret would be sent without encryption. Use <code>kvfs keys create</code> instead, or set up
        TLS.</p>`,
  action: carriesSecrets() && 'Create',
  command: ({ user }) => command('kvfs keys create', user || 'NAME'),
  run: create,
});

const enable = ({ id, user, is_enabled }) => askToChange({
  title: `${is_enabled ? 'Disable' : 'Enable'} the key ${id}?`,
  body: html`<p>Programs, sessions and links that use it are refused while it is disabled.</p>`,
  action: is_enabled ? 'Disable the key' : 'Enable the key',
  command: command('kvfs keys', is_enabled ? 'disable' : 'enable', id),
  run: () => admin('PUT', `${user ? 'keys/all' : 'keys'}?id=${encodeURIComponent(id)}&enabled=${!is_enabled}`),
});

const remove = ({ id, account: user, description }, keys) => askToChange({
  title: `Remove the key ${id}?`,
  body: html`<p>Programs that use it are refused from now on. The buckets of ${user} remain.</p>
    ${description ? html`<p class="risk">This is the built-in key. Commands such as <code>kvfs user</code> fail on the
      servers until you run <code>kvfs cluster rotate-credentials</code> on one of them.</p>` : ''}
    ${keys.some(key => !key.user && key.account === user && key.id !== id) ? '' : html`<p>This is the last key of ${user}. A later key
      with this name gets the same buckets and permissions.</p>`}`,
  action: 'Remove the key',
  command: command('kvfs keys remove', id),
  run: () => admin('DELETE', `keys?id=${encodeURIComponent(id)}`),
});

const removeUrlKey = ({ kid }) => askToChange({
  title: `Remove the URL key ${kid}?`,
  body: html`<p>All links that were signed with it stop working.</p>`,
  action: 'Remove the key',
  command: command('kvfs urlkey remove', kid),
  run: () => admin('DELETE', `urlkey?kid=${encodeURIComponent(kid)}`),
});

const table = (headings, rows) => html`<table class="list stacked">
  <thead><tr>${headings.map(text => html`<th>${text}</th>`)}<th><span class="hidden">Actions</span></th></tr></thead>
  <tbody>${rows}</tbody>
</table>`;

export function expiry(time) {
  if (!time) return nothing;
  const isOver = hasExpired(time);
  return html`<span class=${isOver ? 'risk small' : 'soft small'}>${isOver ? 'expired' : 'expires'} ${moment(time)}</span>`;
}

/** @param {string | null} [time] */
const hasExpired = time => Date.parse(time ?? '') < Date.now();

/** Stands in place of the buttons of the key with which the reader has signed in. They would lock the reader out. */
export const sessionNote = () => html`<span class="soft small">You are signed in with this key.</span>`;

function actions(key, keys) {
  if (key.id === caller().access_key) return sessionNote();
  if (!may('root')) return nothing;
  return [
    button(key.is_enabled ? 'Disable' : 'Enable', key.id, () => enable(key)),
    key.user ? nothing : button('Remove', key.id, () => remove(key, keys)),
  ];
}

const row = (key, _, keys) => html`<tr>
  <td><strong>${named(key.user ?? key.account)}</strong>
    <span class="soft small note">${key.user ? `user of ${key.account}` : key.is_root ? 'root key' : 'account'}</span></td>
  <td><code>${key.id}</code> ${key.is_enabled || hasExpired(key.expires_at) ? expiry(key.expires_at) : html`<span class="risk small">disabled</span>`}
    <span class="soft small note">${named(key.description || `created ${moment(key.created_at)}`)}</span></td>
  <td class="soft small">${key.last_used_at ? `used ${moment(key.last_used_at)}` : 'no known use'}</td>
  <td class="actions">${actions(key, keys)}</td>
</tr>`;

const urlKeyRow = key => html`<tr>
  <td><strong>${key.kid}</strong> ${key.is_primary ? html`<span class="soft small">primary</span>` : nothing}</td>
  <td class="soft">${moment(key.created_at)}</td>
  <td class="actions">${key.is_primary ? nothing : button('Remove', key.kid, () => removeUrlKey(key))}</td>
</tr>`;

const view = ({ keys, used_since }, urlKeys) => html`<header class="head">
    <h2>${keys.length ? count(keys.length, 'access key') : 'There are no access keys yet.'}</h2>
    <button class="main" ?hidden=${!may('root')} @click=${begin}>Create an access key</button>
  </header>
  ${keys.length ? table(['Holder', 'Access key ID', 'Last use'], keys.map(row)) : nothing}
  ${used_since ? html`<p class="soft small">Uses are known since ${exactly(used_since)}.</p>` : nothing}
  ${urlKeys ? html`<section class="further">
    <header><h2>Keys that sign URLs</h2></header>
    <p class="soft">Links of <code>kvfs sign</code> are signed with the primary key. <code>kvfs urlkey rotate</code>
      adds a new one.</p>
    ${table(['Name', 'Created'], urlKeys.map(urlKeyRow))}
  </section>` : nothing}`;
