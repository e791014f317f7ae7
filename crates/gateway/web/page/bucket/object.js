// The details of an object: a preview, its metadata, its versions, and the disks that have it.
import { html } from '../view.js';
import { clusterStatus, failure, get, ifFound, readSetting, send } from '../api.js';
import { endpoint, may } from '../caller.js';
import { ask } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, uri, visible } from '../names.js';
import { isAway } from '../node.js';
import { path } from '../requests.js';
import { squares } from '../squares.js';
import { attempt } from '../state.js';
import { decode, size } from '../text.js';
import { alert, copyable, exactly, facts, named, quiet, when } from '../widgets.js';
import { lockView, tagsView } from './attributes.js';
import { previewOf } from './content.js';
import { askToShare, download } from './download.js';
import { listPage, WANTS_AUTHOR } from './listing.js';
import { askToCopy, askToMove, askToRename } from './move.js';
import { addressOf, can, placeOf } from './place.js';
import { publicNote } from './public.js';
import { askToDelete } from './remove.js';
import { restoreVersion } from './restore.js';
import { carriedHeaders } from './transfer.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('./listing.js').Entry} Entry */

/**
 * @typedef {object} Chosen
 * @property {Place} rights The summary for this one key.
 * @property {string} bucket
 * @property {string} key
 * @property {() => Promise<void>} reload
 * @property {number} shownVersions
 * @property {string} [problem]
 */

/** The maximum number of chunks that are shown, and the versions that each "Show more" adds. */
const MOST_CHUNKS = 8;
const VERSIONS = 20;

/**
 * Fetches an object, and returns a function that draws it. If that fails, the function shows why.
 * @param {import('../console.js').Visit} visit
 * @param {Place} place
 * @param {string} key
 * @param {() => Promise<void>} reload
 */
export async function load({ signal }, place, key, reload) {
  const { bucket, prefix } = place;
  const content = await describe(place, key, reload, signal).catch(
    error => () => alert(failure(error).status === 403 ? 'You may not read this file.' : failure(error).message),
  );
  const close = () => location.assign(addressOf(bucket, prefix));
  return () => html`<section class="details" tabindex="-1" aria-label="Details"
      @keydown=${(/** @type {KeyboardEvent} */ event) => event.key === 'Escape' && close()}>
    <header><h2>${named(key.slice(prefix.length))}</h2>${quiet('Close', close, 'Close the details')}</header>
    ${content()}</section>`;
}

/** @type {(place: Place, key: string, reload: () => Promise<void>, signal: AbortSignal) => Promise<() => unknown>} */
async function describe(place, key, reload, signal) {
  const { bucket, summary } = place;
  const [rights, head, listed] = await Promise.all([
    placeOf(bucket, key),
    // An object with a key of its client refuses a HEAD without that key.
    ifFound(send('HEAD', bucket, key, { headers: WANTS_AUTHOR })).catch(error => {
      throw error.status === 400
        ? new Error('The console cannot read this file. It may need the encryption key of its client.')
        : error;
    }),
    summary.versioning === 'never'
      ? undefined
      : ifAllowed(listPage(bucket, { prefix: key, hasVersions: true, hasAuthors: true, signal })),
  ]);
  const versions = listed?.entries.filter(it => it.key === key) ?? [];
  /** @type {Chosen} */
  const chosen = { rights, bucket, key, reload, shownVersions: VERSIONS };
  if (!head) {
    return () => html`${alert(chosen.problem)}<p class="soft">This file ${versions.length ? 'is deleted' : 'does not exist'}.</p>
      ${versionsView(chosen, versions)}`;
  }

  const entry = { key, size: Number(head.getResponseHeader('content-length')) };
  const [preview, publicity, tags, record] = await Promise.all([
    // The places of an object matter most when its content cannot be read.
    previewOf(bucket, entry, head.getResponseHeader('content-type') ?? '').catch(error => alert(error.message)),
    publicNote(place, key, signal),
    ifAllowed(readSetting(bucket, key, 'tagging')),
    may('operate') ? ifFound(get('object', { bucket, key })) : undefined,
  ]);
  return () => html`${preview}${alert(chosen.problem)}
    <p class="buttons"><button class="main" @click=${() => attempt(chosen, () => download(bucket, key))}>Download</button>
      <button @click=${() => askToShare(bucket, key)}>Share</button>
      <button @click=${() => askToCopy(place, [entry])}>Copy</button>
      ${when(
        can(rights, 'DeleteObject'),
        () => html`<button @click=${() => askToRename(place, [entry])}>Rename</button>
        <button @click=${() => askToMove(place, [entry])}>Move</button>
        <button class="risk" @click=${() => attempt(chosen, () => askToDelete(place, [entry]))}>Delete</button>`,
      )}</p>
    ${publicity}${metadata(head)}<h3>Address</h3>${copyable(visible(uri(bucket, key)), 'the S3 address')}
    ${copyable(endpoint() + path(bucket, key), 'the URL')}
    ${tags && tagsView(chosen, tags)}${when(summary.is_locked, () => lockView(chosen, head))}
    ${versionsView(chosen, versions)}${record && places(record)}`;
}

/** @param {XMLHttpRequest} head */
function metadata(head) {
  /** @param {string} name */
  const header = name => visible(head.getResponseHeader(name) ?? '');
  const own = [...head.getAllResponseHeaders().matchAll(/^x-amz-meta-([^:]*): (.*)$/gm)];
  return html`${facts([
    ['Size', size(Number(header('content-length')))],
    ['Type', header('content-type')],
    ['Changed', exactly(header('last-modified'))],
    ['Changed by', visible(decode(head.getResponseHeader('x-kvfs-author') ?? ''))],
    ['ETag', html`<code>${header('etag').replaceAll('"', '')}</code>`],
    ['Encryption', header('x-amz-server-side-encryption-aws-kms-key-id') || header('x-amz-server-side-encryption')],
    ['Class', header('x-amz-storage-class')],
  ])}${when(own.length, () => html`<h3>Metadata</h3>${facts(own.map(([, name, value]) => [name, named(value)]))}`)}`;
}

/** @type {(bucket: string, key: string, entry: Entry) => Promise<string[]>} Without these flags, a copy loses its encryption. */
async function carriedFlags(bucket, key, { version }) {
  // The restore repeats this request, and shows its error.
  const headers = await send('HEAD', bucket, key, { parameters: { versionId: version } }).then(
    carriedHeaders,
    () => ({}),
  );
  return Object.entries(headers).flatMap(([name, value]) => [
    name.endsWith('key-id') ? '--ssekms-key-id' : name.replace('x-amz', '-'),
    String(value),
  ]);
}

/** @type {(chosen: Chosen, versions: Entry[]) => unknown} */
function versionsView(chosen, versions) {
  const { bucket, key, rights, reload } = chosen;
  /** @param {Entry} entry */
  const askToRestore = async entry =>
    ask({
      title: `Restore the version of ${exactly(entry.changed ?? 0)}?`,
      body: html`<p>A copy of it becomes the current version. ${
        rights.summary.can_undo
          ? 'This can be undone.'
          : 'Versioning is suspended, so this can replace the current content for good.'
      }</p>`,
      action: 'Restore the version',
      command: command(
        'aws s3api copy-object --bucket',
        bucket,
        '--key',
        key,
        '--copy-source',
        `${bucket}/${key}?versionId=${entry.version}`,
        await carriedFlags(bucket, key, entry),
      ),
      run: () => restoreVersion(bucket, entry, versions[0]).finally(reload),
    });
  /** @param {Entry} entry */
  const remove = ({ version, changed, isOld, isDeleted }) =>
    ask({
      title: `Delete the ${isDeleted ? 'delete marker' : 'version'} of ${exactly(changed ?? 0)}?`,
      body: html`<p>${when(!isOld && versions.length > 1, () => 'The version before it becomes the current one.')}
      ${!isOld && rights.summary.has_history ? 'The history can undo this.' : 'This version is removed for good.'}</p>`,
      action: 'Delete the version',
      isDanger: true,
      command: command('kvfs rm', uri(bucket, key), '--version', version),
      run: () => send('DELETE', bucket, key, { parameters: { versionId: version } }).then(reload),
    });
  /** @type {(entry: Entry, nth: number) => unknown} */
  const row = (entry, nth) => {
    const which = `version ${versions.length - nth}`;
    const isReadable = !entry.isDeleted && can(rights, 'GetObjectVersion');
    return html`<li><p>${exactly(entry.changed ?? 0)}
        <span class="soft">${entry.isDeleted ? 'deleted' : size(entry.size)}</span>
        ${entry.author && html`<span class="soft">by ${named(entry.author)}</span>`}
        ${when(!entry.isOld, () => html`<span class="badge">current</span>`)}</p>
      <p>${when(isReadable, () => quiet('Download', () => attempt(chosen, () => download(bucket, key, entry.version)), `Download ${which}`))}
        ${when(isReadable && entry.isOld && can(rights, 'PutObject'), () => quiet('Restore', () => askToRestore(entry), `Restore ${which}`))}
        ${when(can(rights, 'DeleteObjectVersion'), () => quiet('Delete', () => remove(entry), `Delete ${which}`))}</p></li>`;
  };
  const more = () =>
    attempt(chosen, () => {
      chosen.shownVersions += VERSIONS;
    });
  return when(
    versions.length,
    () => html`<h3>${versions.length < 1000 ? 'Versions' : 'The newest 1,000 versions'}</h3>
    <ul class="versions">${versions.slice(0, chosen.shownVersions).map(row)}</ul>
    ${when(versions.length > chosen.shownVersions, () => quiet('Show more versions', more))}`,
  );
}

/**
 * Returns the first chunks, or shards of stripes, with their copies.
 * @param {Admin.ObjectRecord} record
 */
function places({ chunks, stripes = [], more, source }) {
  if (source) {
    return html`<h3>Where it is</h3>
    <p>Its bytes are only at the target <code>${source}</code>, from which kvfs has yet to fetch them.</p>`;
  }
  const nodes = new Map(clusterStatus()?.nodes.map(node => [node.addr, node]));
  const all = [...chunks, ...stripes.flatMap(stripe => stripe.shards)];
  /** @param {string} addr */
  const sign = addr => (nodes.has(addr) && !isAway(nodes.get(addr)) ? 'held' : 'away');
  return when(
    all.length,
    () => html`<h3>Where it is</h3>
    <ul class="versions">${all.slice(0, MOST_CHUNKS).map(
      chunk => html`<li>
      <p>${squares(chunk.replicas.map(sign), 10)} <code>${chunk.chunk_id.slice(0, 8)}</code> ${size(chunk.size)}</p>
      <p class="soft">${chunk.replicas.map(addr => nodes.get(addr)?.disk ?? addr).join(', ')}</p></li>`,
    )}</ul>
    ${when(all.length > MOST_CHUNKS, () => html`<p class="soft small">and ${all.length - MOST_CHUNKS}${more ? ' or more' : ''} others</p>`)}`,
  );
}
