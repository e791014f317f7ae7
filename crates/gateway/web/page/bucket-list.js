// The list of buckets, with a filter and sorting. The pages of one bucket are in bucket/.
import { html, nothing } from './view.js';
import { changeHistory, failure, get, send } from './api.js';
import { addressOf, badges } from './bucket/place.js';
import { setVersioning } from './bucket/versioning.js';
import { caller, may } from './caller.js';
import { orUndo } from './controls.js';
import { ask, field } from './dialog.js';
import { ifAllowed } from './iam.js';
import { command } from './names.js';
import { text } from './requests.js';
import { ordering, virtualTable } from './table.js';
import { count, moment, number, size } from './text.js';
import { inputOf, named, select, when } from './widgets.js';

/** @typedef {import('./controls.js').Fields} Fields */
/** @typedef {{ used?: number, limit?: number }} Amount */
/** @typedef {Admin.BucketBrief & { objects: Amount, bytes: Amount }} Bucket */

/** The most buckets that the page loads. */
const MOST_BUCKETS = 100_000;

/** @type {Record<string, (a: Bucket, b: Bucket) => number>} */
const ORDERS = {
  Name: (a, b) => (a.name < b.name ? -1 : 1),
  Objects: (a, b) => (a.objects.used ?? -1) - (b.objects.used ?? -1),
  Size: (a, b) => (a.bytes.used ?? -1) - (b.bytes.used ?? -1),
  Created: (a, b) => Date.parse(a.created_at) - Date.parse(b.created_at),
};

/** @param {import('./console.js').Visit} visit */
export async function open({ draw }) {
  const buckets = await load();
  // Whoever may write to a bucket may also create it, which is of no use once it exists.
  const existing = new Set(buckets.map(it => it.name));
  const creatable = caller().creatable_buckets.filter(pattern => !existing.has(pattern));
  let filter = '';
  const order = ordering(() => {
    buckets.sort((a, b) => order.sign * ORDERS[order.by](a, b));
    draw();
  });
  const { heading } = order;
  const table = virtualTable({
    label: 'Buckets',
    look: 'buckets',
    head: () => [
      heading('Name', ''),
      heading('Objects', 'number amount wide'),
      heading('Size', 'number amount'),
      heading('Created', 'date wide'),
    ],
    key: (/** @type {Bucket} */ it) => it.name,
    cells,
  });
  /** @param {Event} event */
  function find(event) {
    filter = inputOf(event).value.trim().toLowerCase();
    draw();
  }

  function view() {
    const mayCreate = creatable.length > 0;
    const create = when(
      mayCreate,
      () => html`<button class="main" @click=${() => askToCreate(creatable)}>Create a bucket</button>`,
    );
    if (buckets.length === 0) {
      return html`<div class="blank"><h1>There are no buckets ${mayCreate ? 'yet' : 'that you may use'}</h1>
        <p>${mayCreate ? 'A bucket holds files, and has its own permissions and settings.' : 'Ask an administrator for permissions.'}</p>
        ${create}</div>`;
    }
    const found = buckets.filter(it => it.name.toLowerCase().includes(filter));
    return html`<header class="head">
        <h1>${buckets.length >= MOST_BUCKETS ? 'The first ' : ''}${count(buckets.length, 'bucket')}</h1>
        <div class="tools"><input type="search" name="filter" aria-label="Filter by name" placeholder="Filter by name"
          @input=${find}>${create}</div></header>
      ${found.length ? table(found) : html`<p class="blank" role="status">No bucket has this in its name.</p>`}`;
  }
  return { view };
}

export const createBucket = () => askToCreate(caller().creatable_buckets);

/** @param {string[]} patterns The names that the caller may use, such as `logs` or `team-*`. */
function askToCreate(patterns) {
  const choices = {
    ...(may('operate') && { history: 'Keep a history of 7 days' }),
    ...(caller().may_enable_versioning && { versions: 'Keep old versions' }),
  };
  const isLimited = patterns.length > 0 && !patterns.includes('*');
  ask({
    title: 'Create a bucket',
    body: html`${field('name', 'Name', { example: isLimited ? patterns[0] : 'photos' })}
      ${when(isLimited, () => html`<p class="soft small">You may use these names: ${named(patterns.join(', '))}</p>`)}
      ${when(Object.keys(choices).length, () =>
        select('undo', 'So that deletes and overwrites can be undone', {
          ...choices,
          none: 'Use the default of the store',
        }),
      )}`,
    action: 'Create',
    command: (/** @type {Fields} */ { name, undo }) => [
      command('kvfs bucket create', name || 'NAME'),
      undo === 'history' && command('kvfs bucket history', name || 'NAME', '--keep', '7d'),
      undo === 'versions' && command('kvfs bucket versions', name || 'NAME', 'on'),
    ],
    run: async (/** @type {Fields} */ fields) => {
      const name = fields.name.trim();
      if (!/^\w[\w.-]{2,62}$/.test(name))
        throw new Error('A name has 3 to 63 lowercase letters, digits, dots and hyphens.');
      // S3 reports success for a bucket that the caller has already. That bucket must not be changed or removed.
      const exists = await send('HEAD', name, '').catch(error => {
        const { status = 0 } = failure(error);
        if (![400, 403, 404].includes(status)) throw error;
        return status === 403;
      });
      if (exists) throw new Error(`The bucket ${name} already exists.`);
      await send('PUT', name, '', { headers: { 'x-amz-kvfs-owns-objects': 'true' } });
      await orUndo(
        async () => {
          if (fields.undo === 'history') await changeHistory(name, { action: 'keep', seconds: 7 * 86400 });
          if (fields.undo === 'versions') await setVersioning(name, true);
        },
        () => send('DELETE', name, ''),
        `The bucket ${name} was created without this setting.`,
      );
      location.assign(addressOf(name));
    },
  });
}

/** @returns {Promise<Bucket[]>} */
async function load() {
  let page = await get('buckets');
  const briefs = page.buckets;
  while (page.next && briefs.length < MOST_BUCKETS) {
    page = await get('buckets', { after: page.next });
    briefs.push(...page.buckets);
  }
  if (briefs.length === 0) return [];

  const listed = await ifAllowed(send('GET', '', '', { headers: { 'x-amz-kvfs-usage': 'true' } }));
  const usage = new Map([...(listed?.responseXML?.querySelectorAll('Bucket') ?? [])].map(it => [text(it, 'Name'), it]));
  /** @type {(entry: Element | undefined, name: string) => Amount} */
  const amount = (entry, name) => {
    const [used, limit] = [name, `Quota${name}`].map(it =>
      entry && text(entry, it) ? Number(text(entry, it)) : undefined,
    );
    return { used, limit };
  };
  return briefs.map(it => ({
    ...it,
    objects: amount(usage.get(it.name), 'Objects'),
    bytes: amount(usage.get(it.name), 'Bytes'),
  }));
}

/** @type {(amount: Amount, format: (value: number) => string) => unknown} */
const amountView = ({ used, limit }, format) =>
  html`${used === undefined ? '–' : format(used)}${
    limit === undefined ? nothing : html` <span class="soft wide">of ${format(limit)}</span>`
  }`;

/** @param {Bucket} bucket */
const cells =
  bucket => html`<td><a class="strong" href=${addressOf(bucket.name)}>${bucket.name}</a> ${badges(bucket)}</td>
  <td class="number wide">${amountView(bucket.objects, number)}</td>
  <td class="number">${amountView(bucket.bytes, size)}</td>
  <td class="soft wide">${moment(bucket.created_at)}</td>`;
