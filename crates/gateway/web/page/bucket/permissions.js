// The tab "Access": everybody who has access and why. The server computes that, and plans each change.
import { html } from '../view.js';
import { apply, askToApply, planOf, warningsView } from '../access-plan.js';
import { area, askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, visible } from '../names.js';
import { indented } from '../policies.js';
import { sentence } from '../text.js';
import { checkbox, named, prose, quiet, select, setting, when } from '../widgets.js';
import * as cors from './cors.js';
import { can } from './place.js';
import * as publicAccess from './public.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('./public.js').Access} Access */
/** @typedef {import('./public.js').Grantee} Grantee */
/** @typedef {import('../access-plan.js').Plan<Access>} Plan */

/** @type {(visit: import('../console.js').Visit, place: Place) => Promise<import('../console.js').Page>} */
export async function open(_, place) {
  const { bucket, summary } = place;
  /** @type {[Plan | undefined, unknown]} The plan for no change describes the current state. */
  const [current, sites] = await Promise.all([
    can(place, 'GetBucketPolicy') ? ifAllowed(planOf(publicAccess.accessTo(bucket), {})) : undefined,
    cors.load(place),
  ]);
  const publicView = await publicAccess.load(place, current?.result);
  const mayChange = current && can(place, 'PutBucketPolicy');
  const holders = (summary.access ?? [summary.own]).filter(it => it.kind !== 'public' || summary.is_public);
  const grants = current?.result.grants.filter(it => it.grantee.kind !== 'public') ?? [];

  /** @param {Admin.Holder} holder */
  const grantOf = ({ kind, name }) =>
    grants.find(it => !it.is_orphaned && it.grantee.kind === kind && it.grantee.name === name);
  /** @type {(name: string, kind: string, grant: Access['grants'][0] | undefined, text: unknown) => unknown} */
  const item = (name, kind, grant, text) => html`<li><p class="share">
      <span><strong>${named(name)}</strong> <span class="badge">${kind}</span></span>
      ${when(
        mayChange,
        () => grant && quiet('Remove', () => revoke(place, grant.grantee), `Remove ${visible(name)}`),
      )}</p>${text}</li>`;
  const withAccess = holders.map(it =>
    item(
      it.name === '*' ? 'Every other account' : it.name,
      it.kind === 'public' ? 'no key' : it.kind,
      grantOf(it),
      html`<p>${named(sentence(it.text || 'nothing'))}</p>
      <details class="soft small"><summary>Why</summary>${named(it.because.join('; '))}</details>`,
    ),
  );
  const listed = new Set(holders.map(grantOf));
  const others = grants
    .filter(it => !listed.has(it))
    .map(it => item(it.grantee.name ?? '', it.grantee.kind, it, html`<p>${aboutUnlisted(it)}</p>`));

  // The setting "Public access" covers the notes about public ACLs and the block.
  const notes = summary.access_notes.filter(note => !/ --(un)?block-public/.test(note));
  const view = () => [
    publicView(),
    setting(
      summary.access ? 'Who has access' : 'Your permissions',
      html`<ul class="rules">${withAccess}${others}</ul>
      ${notes.map(note => html`<p class="soft small">${prose(sentence(note))}</p>`)}`,
      when(mayChange, () => quiet('Give access', () => grant(place))),
    ),
    current &&
      setting(
        'Bucket policy',
        current.result.policy
          ? html`<pre tabindex="0" role="group" aria-label="Policy in JSON">${indented(current.result.policy)}</pre>`
          : html`<p>There is none.</p>`,
        when(mayChange, () => quiet('Edit the policy', () => edit(place, current))),
      ),
    sites,
  ];
  return { view };
}

/** @param {Access['grants'][0]} grant Describes a statement whose user or account the summary does not list. */
function aboutUnlisted({ grantee, permission, is_orphaned }) {
  if (!is_orphaned) return `The policy has a statement to ${permission}.`;
  return grantee.kind === 'user'
    ? 'This user was removed or renamed, so its statement has no effect.'
    : `There is no such account. Whoever gets this name can ${permission}.`;
}

/** @param {Grantee} grantee */
const fullName = ({ kind, name }) => (kind === 'user' ? `user/${name}` : name);

/** @type {(place: Place, grantee: Grantee) => unknown} */
const revoke = ({ bucket }, grantee) =>
  askToApply({
    subject: publicAccess.accessTo(bucket),
    title: `Take ${bucket} away from ${grantee.name}?`,
    action: 'Remove the permission',
    command: command('kvfs bucket access', bucket, '--remove', fullName(grantee)),
    change: () => ({ remove: [grantee] }),
    effect: (/** @type {Access} */ access) => warningsView(access.remaining.map(it => `afterwards, ${it.text}`)),
  });

/** @param {Place} place */
const grant = ({ bucket }) =>
  askToApply({
    subject: publicAccess.accessTo(bucket),
    title: `Give access to ${bucket}`,
    body: () => html`${field('name', 'Name', { example: 'ann' })}<div class="pair">
    ${select('kind', 'It is', { user: 'a user of this account', account: 'another account' })}
    ${select('right', 'It may', { read: 'read', write: 'read and write' })}</div>`,
    action: 'Give access',
    command: ({ name, kind, right }) =>
      command('kvfs bucket access', bucket, `--${right}`, fullName({ kind, name: name.trim() || 'NAME' })),
    change: ({ name, kind, right }) => (name ? { [right]: [{ kind, name: name.trim() }] } : undefined),
  });

/** @param {string} bucket */
const example = bucket =>
  indented(
    JSON.stringify({
      Version: '2012-10-17',
      Statement: [
        { Effect: 'Allow', Principal: '*', Action: 's3:GetObject', Resource: `arn:aws:s3:::${bucket}/FOLDER/*` },
      ],
    }),
  );

/** @type {(place: Place, seen: Plan) => void} */
const edit = ({ bucket }, { fingerprint, result: before }) =>
  askToChange({
    title: `The policy of ${bucket}`,
    body: html`${area('policy', 'Policy, in JSON. An empty field removes it', {
      value: before.policy ? indented(before.policy) : '',
      example: example(bucket),
      rows: 14,
    })}${checkbox('mayPublish', 'It may change what is public')}`,
    action: 'Save',
    command: ({ policy }) =>
      policy.trim()
        ? command('aws s3api put-bucket-policy --bucket', bucket, '--policy', 'file://policy.json')
        : command('aws s3api delete-bucket-policy --bucket', bucket),
    run: async ({ policy, mayPublish }) => {
      const subject = publicAccess.accessTo(bucket);
      const change = { policy: policy.trim() };
      const { result: after } = /** @type {Plan} */ (await planOf(subject, change, null));
      if (after.public && after.public !== before.public && !mayPublish) {
        throw new Error(`With this policy, everybody may ${after.public}. Confirm that it may change what is public.`);
      }
      await apply(subject, change, fingerprint);
    },
  });
