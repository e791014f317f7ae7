// The tab "Settings". It shows what the caller may read, with a button for what the caller may change.
import { html } from '../view.js';
import { changeHistory, get } from '../api.js';
import { may } from '../caller.js';
import { askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { command, flag } from '../names.js';
import { admin, query } from '../requests.js';
import { count, size, span } from '../text.js';
import { exactly, quiet, setting, when, whole } from '../widgets.js';
import * as encryption from './encryption.js';
import * as lifecycle from './lifecycle.js';
import * as lock from './lock.js';
import { can } from './place.js';
import * as redundancy from './redundancy.js';
import { askToRemoveBucket } from './remove.js';
import * as replication from './replication.js';
import { targetsView } from './targets.js';
import * as versioning from './versioning.js';
import * as webhooks from './webhooks.js';
import * as website from './website.js';

/** @typedef {import('./place.js').Place} Place */

const SECONDS = { d: 86400, h: 3600, m: 60, s: 1 };
const BYTES = {
  PiB: 2 ** 50,
  PB: 1e15,
  TiB: 2 ** 40,
  TB: 1e12,
  GiB: 2 ** 30,
  GB: 1e9,
  MiB: 2 ** 20,
  MB: 1e6,
  KiB: 2 ** 10,
  KB: 1e3,
  B: 1,
};

/** @type {(visit: import('../console.js').Visit, place: Place) => Promise<import('../console.js').Page>} */
export async function open(_, place) {
  const { bucket } = place;
  const [report, targets] = await Promise.all([
    may('monitor') ? get('bucket/history', { bucket }) : undefined,
    may('operate') ? get('targets') : undefined,
  ]);
  const [rules, replicated, hooks, site, encrypted, locked] = await Promise.all([
    lifecycle.load(place),
    replication.load(place, targets),
    webhooks.load(place, targets, report?.cursors),
    website.load(place),
    encryption.load(place),
    lock.load(place),
  ]);
  const removal = () =>
    setting(
      'Removal',
      html`<p>Deletes the bucket with all its files and versions.</p>`,
      html`<button class="quiet risk" @click=${() => askToRemoveBucket(place)}>Empty and remove</button>`,
    );
  return {
    view: () => [
      history(place, report),
      versioning.view(place),
      rules,
      quota(place),
      encrypted,
      locked,
      replicated,
      hooks,
      targetsView(targets),
      site,
      redundancy.view(place),
      when(can(place, 'DeleteBucket'), removal),
    ],
  };
}

/** @param {Place} place */
export const askForHistory = ({ bucket, summary }, seconds = 7 * SECONDS.d) =>
  askToChange({
    title: `History of ${bucket}`,
    body: html`${field('keep', 'Keep deleted and replaced files for', { value: withUnit(seconds, SECONDS), example: '7d, or 12h' })}
    <p class="soft small">${
      summary.has_history
        ? 'A shorter time discards the older files after ten minutes. Until then, you can take it back.'
        : 'The history begins now. What it keeps takes space, and does not count for the quota.'
    }</p>`,
    action: 'Save',
    isEdit: summary.has_history,
    command: ({ keep }) => command('kvfs bucket history', bucket, flag('--keep', keep)),
    run: async ({ keep }) => changeHistory(bucket, { action: 'keep', seconds: amountOf(keep, SECONDS) }),
  });

/** @type {(place: Place, report?: Admin.HistoryReport) => unknown} */
function history(place, report) {
  const {
    bucket,
    summary: { has_history, restorable_since },
  } = place;
  if (!has_history) {
    return setting(
      'History',
      html`<p>Off. The bucket cannot be put back to an earlier moment.</p>`,
      when(may('operate'), () => quiet('Keep a history', () => askForHistory(place))),
    );
  }
  const end = () =>
    askToChange({
      title: `End the history of ${bucket}?`,
      body: html`<p class="risk">Its snapshots, and all deleted and replaced files in it, are discarded. This cannot be undone.</p>`,
      action: 'End the history',
      isDanger: true,
      command: command('kvfs bucket history', bucket, '--off'),
      run: () => changeHistory(bucket, { action: 'off' }),
    });
  const loss = report?.giving_up;
  return setting(
    'History',
    html`<p>On. ${restorable_since && `The bucket can go back to any moment since ${exactly(restorable_since)}.`}</p>
    ${
      report &&
      html`<p class="soft small">It keeps files for ${span(report.keep_seconds)}, and has
      ${count(report.kept_objects, 'file')} with ${size(report.kept_bytes)}. ${when(report.is_strict, () => 'It is strict.')}</p>`
    }
    ${loss && html`<p class="risk">In ${span(loss.in_seconds)}, it gives up ${count(loss.objects, 'file')}.</p>`}`,
    when(may('operate'), () => [
      quiet('Change', () => askForHistory(place, report?.keep_seconds), 'Change the history'),
      quiet('End', end, 'End the history'),
    ]),
  );
}

/** @param {Place} place */
function quota({ bucket, summary }) {
  const { bytes = null, objects = null } = summary.quota ?? {};
  const change = () =>
    askToChange({
      title: `Quota of ${bucket}`,
      body: html`<p>A write beyond a limit is refused. Old versions count.</p><div class="pair">
      ${field('size', 'Size, such as 500GiB', { value: bytes === null ? '' : withUnit(bytes, BYTES), example: 'no limit', isOptional: true })}
      ${field('objects', 'Objects', { value: objects, example: 'no limit', isOptional: true })}</div>`,
      action: 'Save',
      isEdit: true,
      command: it =>
        command('kvfs bucket quota', bucket, '--size', it.size || 'none', '--objects', it.objects || 'none'),
      run: async (it, changed) => {
        // Both limits are stored together, so the other one is read again.
        const stored = { ...(await get('bucket/summary', { bucket })).quota };
        if (changed.has('size')) stored.bytes = it.size ? bytesOf(it.size) : null;
        if (changed.has('objects')) stored.objects = it.objects ? whole(it.objects) : null;
        await admin('PUT', `bucket/quota?${query({ bucket })}`, stored);
      },
    });
  const limits = [bytes !== null && size(bytes), objects !== null && count(objects, 'object')]
    .filter(Boolean)
    .join(' and ');
  return when(summary.quota || may('operate'), () =>
    setting(
      'Quota',
      html`<p>${limits ? `At most ${limits}.` : 'No limit.'}</p>`,
      when(may('operate'), () => quiet('Change', change, 'Change the quota')),
    ),
  );
}

/** @type {(amount: number, units: Record<string, number>) => string} Uses the largest unit that is exact. */
function withUnit(amount, units) {
  const [name, factor] = Object.entries(units).find(([, it]) => amount % it === 0) ?? ['', 1];
  return `${amount / factor}${name}`;
}

/** @type {(text: string, units: Record<string, number>) => number} */
function amountOf(text, units) {
  const [, digits, unit] = /^\s*(\d+)\s*(\w+)\s*$/.exec(text) ?? [];
  const amount = Number(digits) * units[unit];
  if (Number.isSafeInteger(amount) && amount > 0) return amount;
  throw new Error(`“${text}” is not a whole number above 0 with one of the units ${Object.keys(units).join(', ')}.`);
}

/** @param {string} text A size as the commands read it: `GB` is a power of 1000, and `GiB`, `Gi` and `G` of 1024. */
function bytesOf(text) {
  const [, digits, fraction = '', prefix = '', suffix] =
    /^(\d+)(?:\s*b?|(?:\.(\d+))?\s*([kmgtp])(i?b?))$/.exec(text.trim().toLowerCase()) ?? [];
  const unit = (suffix === 'b' ? 1000n : 1024n) ** BigInt(' kmgtp'.indexOf(prefix));
  const bytes = digits ? Number((BigInt(digits + fraction) * unit) / 10n ** BigInt(fraction.length)) : 0;
  if (Number.isSafeInteger(bytes) && bytes > 0) return bytes;
  throw new Error(`“${text}” is not a size above 0, such as 500GB or 1.5GiB.`);
}
