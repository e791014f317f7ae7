// The chosen object: a preview, links, versions, and the nodes that have it.
import { html, nothing } from './view.js';
import { isTemporary } from './caller.js';
import { ask } from './dialog.js';
import { address, folder, list, nameOf, versions } from './folder.js';
import { ifAllowed } from './iam.js';
import { admin, encode, isAdmin, link, path, s3 } from './requests.js';
import { squares } from './squares.js';
import { attempt, state } from './state.js';
import { moment, size } from './text.js';

/** The longest part of a text that is shown, in bytes. */
const EXCERPT = 2000;

/** The most chunks that are shown. */
const MOST_CHUNKS = 8;

/** The most versions that are shown. */
const MOST_VERSIONS = 100;

/** The validity of links that are used at once, in seconds. */
const AT_ONCE = 60;

/** Loads an object. */
export async function choose(key) {
  const { bucket } = folder;
  const parameters = { versions: '', prefix: key, 'encoding-type': 'url', 'max-keys': MOST_VERSIONS };
  const listed = await ifAllowed(s3('GET', path(bucket), { parameters }));
  const all = listed ? versions(listed.responseXML).filter(version => version.key === key) : [];
  const isDeleted = all.some(version => version.isNewest && version.isDeleted);
  folder.chosen = { key, versions: all, isDeleted, days: 1, ...isDeleted ? {} : await describe(bucket, key) };
}

async function describe(bucket, key) {
  const head = await s3('HEAD', path(bucket, key));
  const found = {
    type: head.getResponseHeader('content-type') ?? '',
    size: Number(head.getResponseHeader('content-length')),
    changed: head.getResponseHeader('last-modified'),
  };
  if (found.type.startsWith('image/')) found.picture = await link(bucket, key, AT_ONCE);
  if (/^text\/|json$|\/xml$/.test(found.type) && found.size) {
    const range = { range: `bytes=0-${EXCERPT - 1}` };
    found.excerpt = (await s3('GET', path(bucket, key), { headers: range })).responseText;
  }
  if (isAdmin()) {
    const name = [bucket, key].map(encodeURIComponent);
    found.record = await admin('GET', `object?bucket=${name[0]}&key=${name[1]}`);
  }
  return found;
}

const download = ({ key }) => attempt(folder, async () => {
  const name = encode(key.split('/').at(-1));
  const parameters = { 'response-content-disposition': `attachment; filename*=UTF-8''${name}` };
  location.assign(await link(folder.bucket, key, AT_ONCE, parameters));
});

const share = chosen => attempt(folder, async () => {
  chosen.link = await link(folder.bucket, chosen.key, chosen.days * 86400);
  // Browsers only allow this over TLS. The link is shown as well.
  chosen.isCopied = await navigator.clipboard?.writeText(chosen.link).then(() => true, () => false);
});

/** Deletes an object. With versions, this can be undone, so there is no question. */
function remove({ key }) {
  const { bucket, keepsVersions } = folder;
  const run = async () => {
    const marker = (await s3('DELETE', path(bucket, key))).getResponseHeader('x-amz-version-id');
    const undo = keepsVersions && marker && (() => undelete(key, marker));
    folder.notice = { text: `${nameOf(key)} was deleted.`, undo };
    await leave();
  };
  if (keepsVersions) return attempt(folder, run);
  return ask({
    title: `Delete ${nameOf(key)}?`,
    body: html`<p>${keepsVersions === undefined ? 'If this bucket keeps no old versions,' : 'This bucket keeps no old versions, so'}
      this cannot be undone.</p>`,
    action: 'Delete',
    run,
  });
}

async function leave() {
  folder.chosen = undefined;
  location.hash = address(folder.prefix);
  await list();
}

const undelete = (key, marker) => attempt(folder, async () => {
  await s3('DELETE', path(folder.bucket, key), { parameters: { versionId: marker } });
  folder.notice = undefined;
  await list();
});

const restore = ({ key, id }) => attempt(folder, async () => {
  const target = path(folder.bucket, key);
  await s3('PUT', target, { headers: { 'x-amz-copy-source': `${target}?versionId=${id}` } });
  folder.notice = undefined;
  await Promise.all([list(), choose(key)]);
});

function sharing(chosen) {
  const choices = [[1 / 24, 'an hour'], [1, 'a day'], [7, 'a week']];
  const change = event => {
    Object.assign(chosen, { days: Number(event.target.value), link: undefined, isCopied: false });
    state.draw();
  };
  return html`<h3>Share</h3>
    <p class="share"><label>A link that works for <select @change=${change}>${choices.map(([days, name]) =>
      html`<option value=${days} ?selected=${days === chosen.days}>${name}</option>`)}</select></label>
      <button class="quiet" ?disabled=${folder.isBusy} @click=${() => share(chosen)}>
        ${chosen.isCopied ? 'Link copied' : 'Copy link'}</button></p>
    ${isTemporary() ? html`<p class="soft small">It stops working earlier if your session expires.</p>` : nothing}
    ${chosen.link ? html`<p><input readonly aria-label="Link" .value=${chosen.link}
      @focus=${event => event.target.select()}></p>` : nothing}`;
}

const present = chosen => html`
  <p class="soft small">${size(chosen.size)}, ${chosen.type}, changed ${moment(chosen.changed)}</p>
  <p class="buttons"><button class="main" ?disabled=${folder.isBusy} @click=${() => download(chosen)}>Download</button>
    <button ?disabled=${folder.isBusy} @click=${() => remove(chosen)}>Delete</button></p>
  ${sharing(chosen)}`;

function versionRow(version) {
  const button = html`<button class="quiet" ?disabled=${folder.isBusy} @click=${() => restore(version)}
    aria-label=${`Restore the version of ${moment(version.changed)}`}>Restore</button>`;
  const current = html`<span class="soft">current</span>`;
  return html`<tr>
    <td>${moment(version.changed)}</td>
    <td class="soft">${version.isDeleted ? 'deleted' : size(version.size)}</td>
    <td class="number">${version.isDeleted ? nothing : version.isNewest ? current : button}</td>
  </tr>`;
}

const history = all => html`<h3>Versions</h3>
  <table class="versions"><tbody>${all.map(versionRow)}</tbody></table>`;

/** Returns the first chunks, or shards of stripes, with their copies. */
function places({ chunks, stripes = [], more }) {
  const nodes = state.status?.nodes ?? [];
  const up = new Set(nodes.filter(node => node.health === 'Up' && !node.lost).map(node => node.addr));
  const all = [...chunks, ...stripes.flatMap(stripe => stripe.shards)];
  const rest = all.length - MOST_CHUNKS;
  if (all.length === 0) return nothing;
  return html`<h3>Where it is</h3>
    <table class="places"><tbody>${all.slice(0, MOST_CHUNKS).map(chunk => html`<tr>
      <td>${squares(chunk.replicas.map(addr => (up.has(addr) ? 'held' : 'away')), 10)}
        <span class="hidden">${chunk.replicas.length} copies</span></td>
      <td><code>${chunk.chunk_id.slice(0, 8)}</code></td>
      <td class="soft">${size(chunk.size)}</td>
      <td class="soft on">${chunk.replicas.join(', ')}</td>
    </tr>`)}</tbody></table>
    ${rest > 0 ? html`<p class="soft small">and ${rest}${more ? ' or more' : ''} others</p>` : nothing}`;
}

export function view() {
  const { chosen } = folder;
  const hasHistory = chosen.versions.length > 1 || chosen.isDeleted;
  return html`
    ${chosen.picture ? html`<img src=${chosen.picture} alt=${`Preview of ${nameOf(chosen.key)}`}>` : nothing}
    ${chosen.excerpt ? html`<pre tabindex="0" aria-label="Beginning of the text">${chosen.excerpt}</pre>` : nothing}
    <h2>${nameOf(chosen.key)}</h2>
    ${chosen.isDeleted ? html`<p class="soft small">deleted</p>` : present(chosen)}
    ${hasHistory ? history(chosen.versions) : nothing}
    ${chosen.record ? places(chosen.record) : nothing}`;
}
