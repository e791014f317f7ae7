// Deletes objects, folders and whole buckets. The server's summary says whether that can be undone.
import { html } from '../view.js';
import { changeHistory, failure, get, send } from '../api.js';
import { may } from '../caller.js';
import { ask, field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, uri, visible } from '../names.js';
import { enqueue } from '../queue.js';
import { text } from '../requests.js';
import { state } from '../state.js';
import { count, decode, size } from '../text.js';
import { when } from '../widgets.js';
import { parseXml, tag } from '../xml.js';
import { readPage } from './feed.js';
import { exactKey, objectsOf, pages } from './listing.js';
import { addressOf, can, placeOf } from './place.js';
import { offerUndo } from './restore.js';

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('../queue.js').Job} Job */

/** The most deletes that are remembered for "Undo". */
const MOST_UNDONE = 100_000;

/** @type {(place: Place, selection: Entry[]) => Promise<void>} */
export async function askToDelete({ bucket, prefix }, selection) {
  // The settings may have changed since the page was opened.
  const place = await placeOf(bucket, prefix);
  const { can_undo, has_history } = place.summary;
  const what =
    selection.length === 1 ? visible(selection[0].key.slice(prefix.length)) : count(selection.length, 'item');
  const counter = countOf(signal => objectsOf(bucket, selection, signal), 'file');
  ask({
    title: `Delete ${what}?`,
    body: () =>
      html`${counter.view()}${
        can_undo
          ? html`<p>This can be undone: the bucket keeps ${has_history ? 'a history' : 'old versions'}.</p>`
          : html`<p class="risk">This bucket keeps neither old versions nor a history, so this cannot be undone.</p>`
      }`,
    action: 'Delete',
    isDanger: !can_undo,
    command: selection.map(it => command('kvfs rm', it.isFolder && '-r', uri(bucket, it.key))),
    closed: counter.stop,
    run: () => {
      enqueue(`Delete ${what}`, job => deleteSelection(job, place, selection));
      location.assign(addressOf(bucket, prefix));
    },
  });
}

/** @param {Place} place */
export function askToRemoveBucket({ bucket, summary }) {
  /** @param {AbortSignal} signal */
  const versions = signal => pages(bucket, { prefix: '', hasVersions: true, signal });
  const counter = countOf(versions, summary.versioning === 'never' ? 'file' : 'version');
  ask({
    title: `Empty and remove ${bucket}?`,
    body: () => html`${counter.view()}<p class="risk">All files, old versions and incomplete uploads are deleted${when(
      summary.has_history,
      () => ', and so is the history with its snapshots',
    )}. This cannot be undone.</p>
      ${field('name', `To confirm, enter ${bucket}`)}`,
    action: 'Remove the bucket',
    isDanger: true,
    command: [
      summary.has_history && command('kvfs bucket history', bucket, '--off'),
      command('kvfs rb --force', bucket),
    ],
    closed: counter.stop,
    run: async ({ name = '' }) => {
      if (name !== bucket) throw new Error(`Enter ${bucket} to confirm.`);
      if (summary.has_history && !may('operate')) {
        await send('DELETE', bucket, '').catch(() => {
          throw new Error('Nothing was deleted. An operator must end the history of this bucket first.');
        });
        return location.assign('#/buckets');
      }
      if (summary.has_history && (await get('bucket/history', { bucket })).is_strict) {
        throw new Error('Nothing was deleted. The history of this bucket is strict: end it first.');
      }
      enqueue(`Remove ${bucket}`, async job => {
        const note = () => {
          job.result = `Deleted ${count(job.done, 'file')} in ${bucket}.`;
        };
        for await (const page of versions(job.signal)) await deletePage(job, bucket, page, note);
        if (job.failed) throw new Error('The bucket stays, because it is not empty.');
        await abortUploads(job, bucket);
        // The history goes last, so it can still undo a removal that has failed or was cancelled.
        if (summary.has_history) await changeHistory(bucket, { action: 'off' });
        await send('DELETE', bucket, '');
        job.result = `Removed the bucket ${bucket}.`;
        if (location.hash.startsWith(addressOf(bucket))) location.assign('#/buckets');
        else if (location.hash === '#/buckets') state.begin();
      });
    },
  });
}

/**
 * Counts entries while a dialog is open.
 * @param {(signal: AbortSignal) => AsyncIterable<Entry[]>} list
 * @param {string} noun
 */
function countOf(list, noun) {
  const stop = new AbortController();
  let entries = 0;
  let bytes = 0;
  let ending = ' so far. Counting…';
  (async () => {
    try {
      for await (const page of list(stop.signal)) {
        entries += page.length;
        for (const entry of page) bytes += entry.size;
        state.draw();
      }
      ending = '.';
    } catch (error) {
      ending = ` so far. ${failure(error).message}`;
    }
    state.draw();
  })();
  return {
    view: () => html`<p role="status"><strong>${count(entries, noun)}</strong>, ${size(bytes)}${ending}</p>`,
    stop: () => stop.abort(),
  };
}

/** @type {(job: Job, place: Place, selection: Entry[]) => Promise<void>} */
async function deleteSelection(job, place, selection) {
  const { bucket, summary } = place;
  const before = summary.has_history && (await ifAllowed(readPage(place, {}, job.signal)));
  /** @type {Entry[]} */
  const deleted = [];
  const [only] = selection.length === 1 ? selection : [];
  const where = `${only && !only.isFolder ? ':' : ' in'} ${bucket}/${only?.key ?? place.prefix}.`;
  if (!selection.some(it => it.isFolder)) job.total = selection.length;
  try {
    for await (const page of objectsOf(bucket, selection, job.signal)) {
      await deletePage(job, bucket, page, entry => {
        if (deleted.length < MOST_UNDONE) deleted.push(entry);
        job.result = `Deleted ${count(job.done, 'file')}${where}`;
      });
    }
  } finally {
    const isRemembered = job.done > 0 && deleted.length === job.done;
    if (isRemembered && before) {
      const until = (await readPage(place, {}, null)).end;
      offerUndo(job, 'Undo the delete', place, {
        goal: { from: 'history', start: { after: before.end }, until, only_deletes: true },
        keys: deleted.map(it => it.key),
      });
    } else if (isRemembered && summary.versioning === 'enabled' && can(place, 'DeleteObjectVersion')) {
      job.offers.Undo = () =>
        enqueue('Undo the delete', async undo => {
          const markers = deleted.filter(it => it.version);
          const note = () => {
            undo.result = `Restored ${count(undo.done, 'file')}${where}`;
          };
          while (markers.length) await deletePage(undo, bucket, markers.splice(0, 1000), note);
        });
    }
  }
}

/**
 * Deletes up to 1,000 objects or versions.
 * @param {Job} job
 * @param {string} bucket
 * @param {Entry[]} entries
 * @param {(deleted: Entry) => unknown} note Gets each success, with the version of its delete marker.
 */
async function deletePage(job, bucket, entries, note) {
  /** @type {(key: string, marker: string | null) => void} */
  const done = (key, marker) => {
    job.advance(1);
    note({ key, size: 0, version: marker || undefined });
  };

  /** @param {Entry} entry */
  const fitsXml = entry => !entry.isBinary && !/[\p{Cc}\ufffe\uffff]|^\s|\s$/u.test(entry.key);
  await job.each(
    entries.filter(it => !fitsXml(it)),
    async entry => {
      const response = await send('DELETE', bucket, exactKey(entry), { parameters: { versionId: entry.version } });
      done(entry.key, response.getResponseHeader('x-amz-version-id'));
    },
  );

  const objects = entries.filter(fitsXml).map(it => tag('Object', [tag('Key', it.key), tag('VersionId', it.version)]));
  if (objects.length === 0) return;
  const response = await send('POST', bucket, '', { parameters: { delete: '' }, body: tag('Delete', objects) });
  for (const result of parseXml(response.responseText).children) {
    if (result.tagName === 'Error') job.fail(text(result, 'Key'), text(result, 'Message'));
    else done(text(result, 'Key'), text(result, 'DeleteMarkerVersionId'));
  }
}

/** @type {(job: Job, bucket: string) => Promise<void>} */
async function abortUploads({ signal }, bucket) {
  for (let hasMore = true; hasMore; ) {
    const response = await send('GET', bucket, '', { parameters: { uploads: '', 'encoding-type': 'url' }, signal });
    const page = parseXml(response.responseText);
    for (const upload of page.querySelectorAll('Upload')) {
      await send('DELETE', bucket, decode(text(upload, 'Key')), {
        parameters: { uploadId: text(upload, 'UploadId') },
        signal,
      });
    }
    hasMore = text(page, 'IsTruncated') === 'true';
  }
}
