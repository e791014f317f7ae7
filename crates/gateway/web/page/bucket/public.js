// Shows what callers without a key may do in a bucket, and asks to change that.
import { html, nothing } from '../view.js';
import { askToApply } from '../access-plan.js';
import { plan } from '../api.js';
import { field } from '../dialog.js';
import { command, flag, visible } from '../names.js';
import { attempt } from '../state.js';
import { count } from '../text.js';
import { alert, named, quiet, setting, when } from '../widgets.js';
import { addressOf, can } from './place.js';
import { publicity } from './public-marks.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {{ kind: string, name?: string }} Grantee */

/**
 * @typedef {object} Access The fields are explained in crates/gateway/s3-wire/src/plans/access.rs.
 * @property {string | null} policy
 * @property {{ grantee: Grantee, permission: string, is_orphaned: boolean }[]} grants
 * @property {string} public
 * @property {string | null} public_if_unblocked
 * @property {string[] | null} block
 * @property {boolean | null} is_blocked
 * @property {boolean | null} can_publish
 * @property {boolean | null} has_public_acls
 * @property {{ text: string }[]} remaining
 */

/** @typedef {{ keys: string[], examined: number, hidden: number, next: string | null }} PublicFiles */

/** @type {Record<string, string>} What each flag of S3's public access block does. */
const FLAGS = {
  BlockPublicAcls: 'refuses new public ACLs',
  IgnorePublicAcls: 'ignores public ACLs',
  BlockPublicPolicy: 'refuses public policies',
  RestrictPublicBuckets: 'overrides a public policy',
};

/** Maximum number of files with a public ACL that are listed by name. */
const MAX_NAMED = 20;

/** @type {(bucket: string) => import('../access-plan.js').Subject} */
export const accessTo = bucket => ({ bucket, name: 'bucket-access' });

/**
 * Returns a function that draws the setting. `access` is absent if the caller may not read the policy.
 * @type {(place: Place, access: Access | undefined) => Promise<() => unknown>}
 */
export async function load(place, access) {
  const { summary, prefix } = place;
  const folders = summary.public_folders ?? [];
  const mayChange = access && can(place, 'PutBucketPolicy');
  const files = access?.has_public_acls === false ? undefined : await new FileSearch(place).start();

  /** @param {Admin.Folder} folder */
  const item = ({ prefix: name, rights }) => html`<li><p class="share">
    <span><strong>${name ? named(name) : 'The whole bucket'}</strong> ${verbsOf(rights)}</span>
    ${when(mayChange && name.endsWith('/'), () =>
      quiet('Make private', () => makePrivate(place, name), `Make private: ${visible(name)}`),
    )}</p></li>`;
  const state = () => {
    if (folders.length) {
      return html`<p class="risk">Everybody can use the following without a key.</p>
        <ul class="rules">${folders.map(item)}</ul>`;
    }
    if (summary.is_public) return html`<p class="risk">Public. Callers without a key have permissions here.</p>`;
    return files?.found.keys.length
      ? nothing
      : html`<p>Private. The policy and the ACL of the bucket allow nothing without a key.</p>`;
  };
  const buttons = () => [
    when(access?.can_publish !== false && publicity(summary, prefix) !== 'public', () =>
      quiet('Make public', () => makePublic(place, prefix)),
    ),
    when(summary.is_public || access?.public_if_unblocked, () =>
      quiet('Make private', () => makePrivate(place, publicity(summary, prefix) ? prefix : '')),
    ),
    when(can(place, 'PutBucketPublicAccessBlock'), () => [
      when(!access?.is_blocked, () => quiet('Block public access', () => block(place))),
      when(access?.block?.length !== 0, () => quiet('Unblock', () => unblock(place))),
    ]),
  ];
  return () => setting('Public access', [state(), files?.view(), blockView(access)], when(mayChange, buttons));
}

/** @type {(place: Place, folder: string) => unknown} Returns the button that publishes or unpublishes a folder. */
export const publicButton = (place, folder) =>
  when(can(place, 'GetBucketPolicy') && can(place, 'PutBucketPolicy'), () =>
    publicity(place.summary, folder) === 'public'
      ? html`<button @click=${() => makePrivate(place, folder)}>Make private</button>`
      : html`<button @click=${() => makePublic(place, folder)}>Make public</button>`,
  );

/** @type {(place: Place, key: string, signal?: AbortSignal) => Promise<unknown>} Says so if a file is public. */
export async function publicNote(place, key, signal) {
  /** @param {string} cause */
  const note = cause => html`<p class="risk small">Everybody can read this file without a key, because ${cause}.</p>`;
  if (publicity(place.summary, key) === 'public') return note('the bucket policy allows it');
  if (!maySearch(place)) return nothing;
  /** @type {PublicFiles | undefined} The details of a file are useful without this note. */
  const found = await plan(place.bucket, 'public-objects', { prefix: key, limit: 1 }, signal).catch(() => undefined);
  return when(found?.keys.includes(key), () => note('it has a public ACL'));
}

/** @param {Place} place */
const maySearch = place => can(place, 'GetObjectAcl') && can(place, 'ListBucket');

/** The search for files that their own ACL makes public. Each request examines one page of files. */
class FileSearch {
  /** @type {PublicFiles} */
  found = { keys: [], examined: 0, hidden: 0, next: '' };
  /** @type {{ problem?: string, isBusy: boolean }} */
  progress = { isBusy: false };

  /** @param {Place} place */
  constructor(place) {
    this.place = place;
  }

  async start() {
    if (!maySearch(this.place)) return this;
    await this.page().catch(error => {
      this.progress.problem = error.message;
    });
    return this;
  }

  async page() {
    const { keys, examined, hidden, next } = this.found;
    /** @type {PublicFiles} */
    const page = await plan(this.place.bucket, 'public-objects', { after: next });
    this.found = {
      keys: [...keys, ...page.keys],
      examined: examined + page.examined,
      hidden: hidden + page.hidden,
      next: page.next,
    };
  }

  view() {
    if (!maySearch(this.place)) return html`<p class="soft small">You may not check the ACLs of single files.</p>`;
    const { keys, examined, hidden, next } = this.found;
    /** @param {string} key */
    const item = key => html`<li><a href=${addressOf(this.place.bucket, key)}>${named(key)}</a></li>`;
    const checkAll = () =>
      attempt(this.progress, async () => {
        while (this.found.next !== null) await this.page();
      });
    return [
      keys.length
        ? html`<p class="risk">A public ACL lets everybody read ${count(keys.length, 'file')}.</p>
          <ul class="rules">${keys.slice(0, MAX_NAMED).map(item)}
          ${when(keys.length > MAX_NAMED, () => html`<li>and ${keys.length - MAX_NAMED} more</li>`)}</ul>`
        : when(next === null && !hidden, () => html`<p class="soft small">No file is public through its own ACL.</p>`),
      when(hidden, () => html`<p class="soft small">You may not read the ACLs of ${count(hidden, 'file')}.</p>`),
      when(
        next !== null,
        () => html`<p class="soft small">The ACLs of the first ${count(examined, 'file')} were checked.
          ${this.progress.isBusy ? 'Checking the others…' : quiet('Check all files', checkAll)}</p>`,
      ),
      alert(this.progress.problem),
    ];
  }
}

/** @param {Admin.ObjectRights} rights Returns a text such as `list, read`. */
const verbsOf = rights =>
  Object.entries(rights)
    .filter(([, reach]) => reach !== 'none')
    .map(([verb, reach]) => (reach === 'all' ? verb : `${verb} (some files, or under conditions)`))
    .join(', ');

/** @param {Access} [access] */
function blockView(access) {
  if (!access?.block?.length) return nothing;
  const flags = new Intl.ListFormat('en').format(access.block.map(it => FLAGS[it]));
  return html`<p>${access.is_blocked ? 'Public access is blocked.' : `The public access block ${flags}.`}
    ${when(access.public_if_unblocked, () => html`Without the block, everybody could ${named(access.public_if_unblocked ?? '')}.`)}</p>`;
}

/** @param {Access} access Says what is public after a change. */
const effect = access =>
  html`${
    access.public
      ? html`<p class="risk">Afterwards, everybody who can reach this store may ${named(access.public)}, without a key.</p>`
      : html`<p>Afterwards, the policy and the ACL of the bucket allow nothing without a key. Shared links keep working.</p>`
  }${when(access.has_public_acls, () => html`<p>Files with a public ACL of their own are public.</p>`)}`;

/** @param {string} value */
const folderField = value => () => field('folder', 'Folder', { value, example: 'The whole bucket', isOptional: true });

/** @type {(place: Place, folder: string) => unknown} */
const makePublic = ({ bucket }, folder) =>
  askToApply({
    subject: accessTo(bucket),
    title: `Publish files of ${bucket}?`,
    body: folderField(folder),
    initial: { folder },
    action: 'Make public',
    isDanger: true,
    command: it => command('kvfs bucket access', bucket, '--read', 'public', flag('--folder', it.folder)),
    change: it => ({ read: [{ kind: 'public' }], folder: it.folder || undefined }),
    effect,
  });

/** @type {(place: Place, folder: string) => unknown} */
const makePrivate = ({ bucket }, folder) =>
  askToApply({
    subject: accessTo(bucket),
    title: `Make files of ${bucket} private?`,
    body: folderField(folder),
    initial: { folder },
    action: 'Make private',
    command: it => command('kvfs bucket access', bucket, '--private', flag('--folder', it.folder)),
    change: it => ({ make_private: true, folder: it.folder || undefined }),
    effect,
  });

/** @param {Place} place */
const block = ({ bucket }) =>
  askToApply({
    subject: accessTo(bucket),
    title: `Block public access to ${bucket}?`,
    body: () => html`<p>Public policies and ACLs no longer apply, and new ones are refused. While the policy has a public
      statement of yours, other accounts are refused too.</p>`,
    action: 'Block',
    command: command('kvfs bucket access', bucket, '--block-public'),
    change: () => ({ block: true }),
    effect,
  });

/** @param {Place} place */
const unblock = ({ bucket }) =>
  askToApply({
    subject: accessTo(bucket),
    title: `Unblock public access to ${bucket}?`,
    action: 'Unblock',
    isDanger: true,
    command: command('kvfs bucket access', bucket, '--unblock-public'),
    change: () => ({ block: false }),
    effect,
  });
