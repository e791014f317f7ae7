// The list of buckets. The page of a bucket is in objects.js.
import { html, nothing } from './view.js';
import { setVersions } from './access.js';
import { ask, field } from './dialog.js';
import * as objects from './objects.js';
import { path, s3, text } from './requests.js';
import { state } from './state.js';
import { count, moment, number, size } from './text.js';

/**
 * @typedef {object} Amount
 * @property {number | undefined} used Unknown while the bucket is counted after an upgrade.
 * @property {number | undefined} limit The quota, if there is one.
 */

/** @typedef {{ name: string, created: string, objects: Amount, bytes: Amount }} Bucket */

/** @type {Bucket[]} The buckets of the user. */
let buckets = [];
let isList = true;

/** Loads the list, or the folder or object of a bucket. */
export async function load(bucket, ...key) {
  isList = !bucket;
  await (bucket ? objects.load(bucket, key.join('/')) : list());
}

async function list() {
  const { responseXML } = await s3('GET', '/', { headers: { 'x-amz-kvfs-usage': 'true' } });
  buckets = [...responseXML.querySelectorAll('Bucket')].map(bucket => ({
    name: text(bucket, 'Name'),
    created: text(bucket, 'CreationDate'),
    objects: amountOf(bucket, 'Objects'),
    bytes: amountOf(bucket, 'Bytes'),
  }));
}

/**
 * @param {Element} bucket
 * @param {'Objects' | 'Bytes'} name
 * @returns {Amount}
 */
function amountOf(bucket, name) {
  const [used, limit] = [name, `Quota${name}`].map(it => (text(bucket, it) ? Number(text(bucket, it)) : undefined));
  return { used, limit };
}

const reload = () => list().then(state.draw);

const create = () => ask({
  title: 'Create a bucket',
  body: html`${field('name', 'Name', { example: 'photos' })}
    <label class="check"><input type="checkbox" name="versions" checked>
      Keep old versions, so that deleted files can be restored</label>`,
  action: 'Create',
  run: async ({ name, versions }) => {
    await s3('PUT', path(name), { headers: { 'x-amz-kvfs-owns-objects': 'true' } });
    if (versions) await setVersions(name, true);
    await reload();
  },
});

const remove = name => ask({
  title: `Remove ${name}?`,
  body: html`<p>Only an empty bucket can be removed.</p>`,
  action: `Remove ${name}`,
  run: () => s3('DELETE', path(name)).then(reload),
});

/**
 * @param {Amount} amount
 * @param {(value: number) => string} format
 */
function amountView({ used, limit }, format) {
  if (used === undefined) return html`<span class="soft">counting</span>`;
  return html`${format(used)}${limit === undefined ? nothing : html` <span class="soft">of ${format(limit)}</span>`}`;
}

/** @param {Bucket} bucket */
const row = ({ name, created, objects: stored, bytes }) => html`<tr>
  <td><a class="strong" href=${`#/buckets/${name}`}>${name}</a></td>
  <td class="number wide">${amountView(stored, number)}</td>
  <td class="number">${amountView(bytes, size)}</td>
  <td class="soft wide">${moment(created)}</td>
  <td class="actions"><button class="quiet" aria-label=${`Remove ${name}`}
    @click=${() => remove(name)}>Remove</button></td>
</tr>`;

const table = () => html`<table class="list">
  <thead><tr><th>Name</th><th class="number wide">Objects</th><th class="number">Size</th>
    <th class="wide">Created</th><th><span class="hidden">Actions</span></th></tr></thead>
  <tbody>${buckets.map(row)}</tbody>
</table>`;

const listView = () => html`<header class="head">
    <h1>${buckets.length ? count(buckets.length, 'bucket') : 'There are no buckets yet.'}</h1>
    <button class="main" @click=${create}>Create a bucket</button>
  </header>
  ${buckets.length ? table() : nothing}`;

export const view = () => (isList ? listView() : objects.view());
