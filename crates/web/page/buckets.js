// The list of buckets. The page of a bucket is in objects.js.
import { html, nothing } from './view.js';
import { setVersions } from './access.js';
import { ask, field } from './dialog.js';
import * as objects from './objects.js';
import { path, s3, text } from './requests.js';
import { state } from './state.js';
import { count, moment } from './text.js';

/** The buckets of the user: `name` and `created`. */
let buckets = [];
let isList = true;

/** Loads the list, or the folder or object of a bucket. */
export async function load(bucket, ...key) {
  isList = !bucket;
  await (bucket ? objects.load(bucket, key.join('/')) : list());
}

async function list() {
  const { responseXML } = await s3('GET', '/');
  buckets = [...responseXML.querySelectorAll('Bucket')].map(bucket => ({
    name: text(bucket, 'Name'), created: text(bucket, 'CreationDate'),
  }));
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

const row = ({ name, created }) => html`<tr>
  <td><a class="strong" href=${`#/buckets/${name}`}>${name}</a></td>
  <td class="soft wide">${moment(created)}</td>
  <td class="actions"><button class="quiet" aria-label=${`Remove ${name}`}
    @click=${() => remove(name)}>Remove</button></td>
</tr>`;

const table = () => html`<table class="list">
  <thead><tr><th>Name</th><th class="wide">Created</th><th><span class="hidden">Actions</span></th></tr></thead>
  <tbody>${buckets.map(row)}</tbody>
</table>`;

const listView = () => html`<header class="head">
    <h1>${buckets.length ? count(buckets.length, 'bucket') : 'There are no buckets yet.'}</h1>
    <button class="main" @click=${create}>Create a bucket</button>
  </header>
  ${buckets.length ? table() : nothing}`;

export const view = () => (isList ? listView() : objects.view());
