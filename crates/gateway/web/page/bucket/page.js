// The frame of a bucket: its path, its badges and its tabs.
import { html, nothing } from '../view.js';
import { may } from '../caller.js';
import { named } from '../widgets.js';
import * as files from './files.js';
import * as history from './history.js';
import * as permissions from './permissions.js';
import { addressOf, badges, can, folderOf, placeOf } from './place.js';
import * as settings from './settings.js';

/** @typedef {import('../console.js').Visit} Visit */
/** @typedef {import('../console.js').Page} Page */

/** @type {(visit: Visit) => Promise<Page>} */
export async function open(visit) {
  const [bucket, ...rest] = visit.parts;
  const place = await placeOf(bucket, folderOf(rest.join('/')));
  const { prefix, summary } = place;
  const hasHistory = summary.has_history ? can(place, 'ListBucketVersions') : may('operate');
  const tabs = [
    { name: '', title: 'Files', module: files, prefix },
    ...(hasHistory ? [{ name: 'history', title: 'History', module: history, prefix }] : []),
    { name: 'access', title: 'Access', module: permissions, prefix },
    { name: 'settings', title: 'Settings', module: settings, prefix: '' },
  ];
  const tab = tabs.find(it => it.name === visit.tab) ?? tabs[0];
  const page = await tab.module.open(visit, place);

  const names = [bucket, ...tab.prefix.split('/').slice(0, -1)];
  /** @param {number} nth */
  const above = nth =>
    addressOf(
      bucket,
      names
        .slice(1, nth + 1)
        .map(name => `${name}/`)
        .join(''),
      tab.name,
    );
  const view = () => html`<nav class="path" aria-label="Path"><a href="#/buckets">Buckets</a>
      ${names.slice(0, -1).map((name, nth) => html`<a href=${above(nth)}>${named(name || '(no name)')}</a>`)}
      <h1>${named(names.at(-1) || '(no name)')}</h1><span class="badges">${badges(summary, tab.prefix)}</span></nav>
    <nav class="tabs" aria-label="Bucket">${tabs.map(
      it => html`<a href=${addressOf(bucket, it.prefix, it.name)}
      aria-current=${it === tab ? 'true' : nothing}>${it.title}</a>`,
    )}</nav>
    ${page.view()}`;
  return { ...page, view };
}
