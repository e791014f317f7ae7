// The tab "Access": everybody who has access and why, as the server has computed it.
//
// A change writes the same statements as `kvfs bucket access`. Then it reads the summary again, and fails unless that
// shows the wanted result.
import { html } from '../view.js';
import { ifFound, readSetting, send, writeSetting } from '../api.js';
import { area, askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { call, ifAllowed } from '../iam.js';
import { command, visible } from '../names.js';
import { indented } from '../policies.js';
import { READ, WRITE } from '../rights.js';
import { sentence } from '../text.js';
import { checkbox, named, prose, quiet, select, setting, when } from '../widgets.js';
import { tag } from '../xml.js';
import * as cors from './cors.js';
import { can, placeOf } from './place.js';

/** @typedef {import('./place.js').Place} Place */
/** @typedef {import('../rights.js').Statement} Statement */
/** @typedef {{ kind: string, name: string }} Who */

const PUBLIC = { kind: 'public', name: 'public' };
const BLOCKS = ['BlockPublicAcls', 'IgnorePublicAcls', 'BlockPublicPolicy', 'RestrictPublicBuckets'];

/** @type {(visit: import('../console.js').Visit, place: Place) => Promise<import('../console.js').Page>} */
export async function open(_, place) {
  const { bucket, summary } = place;
  const [policy, block, sites] = await Promise.all([
    can(place, 'GetBucketPolicy') ? ifAllowed(readPolicy(bucket)) : undefined,
    can(place, 'GetBucketPublicAccessBlock') ? ifAllowed(readSetting(bucket, '', 'publicAccessBlock')) : undefined,
    cors.load(place),
  ]);
  const mayChange = policy !== undefined && can(place, 'PutBucketPolicy');
  /** @param {string} name */
  const isSet = name => block?.querySelector(name)?.textContent === 'true';
  const isBlocked = BLOCKS.every(isSet);
  const sids = new Set(statementsIn(policy).map(it => it.Sid));
  const holders = (summary.access ?? [summary.own]).filter(it => it.kind !== 'public' || summary.is_public);

  /** @param {Admin.Holder} holder */
  const item =
    holder => html`<li><p class="share"><span><strong>${named(holder.name === '*' ? 'Every other account' : holder.name)}</strong>
      <span class="badge">${holder.kind === 'public' ? 'no key' : holder.kind}</span></span>
      ${when(mayChange && ['user', 'account'].includes(holder.kind) && sids.has(sidOf(holder)), () =>
        quiet('Remove', () => revoke(place, holder), `Remove ${visible(holder.name)}`),
      )}</p>
    <p>${named(sentence(holder.text || 'nothing'))}</p>
    <details class="soft small"><summary>Why</summary>${named(holder.because.join('; '))}</details></li>`;
  const view = () => [
    setting(
      'Public access',
      summary.is_public
        ? html`<p class="risk">Public. Callers without a key have permissions here.</p>${aclWarning(summary)}`
        : html`<p>Private. The policy and the ACL of the bucket allow nothing without a key.</p>${aclWarning(summary)}`,
      when(mayChange, () => [
        summary.is_public
          ? quiet('Make private', () => revoke(place, PUBLIC))
          : when(!isBlocked, () => quiet('Make public', () => publish(place))),
        when(can(place, 'PutBucketPublicAccessBlock'), () => [
          when(!isBlocked, () => quiet('Block public access', () => blockPublic(place))),
          when(BLOCKS.some(isSet), () => quiet('Unblock', () => unblock(place))),
        ]),
      ]),
    ),
    setting(
      summary.access ? 'Who has access' : 'Your permissions',
      html`<ul class="rules">${holders.map(item)}</ul>
      ${summary.access_notes.filter(note => !isAboutPublicAcls(note)).map(note => html`<p class="soft small">${prose(sentence(note))}</p>`)}`,
      when(mayChange, () => quiet('Give access', () => grant(place))),
    ),
    when(policy !== undefined, () =>
      setting(
        'Bucket policy',
        policy
          ? html`<pre tabindex="0" role="group" aria-label="Policy in JSON">${indented(policy)}</pre>`
          : html`<p>There is none.</p>`,
        when(mayChange, () => quiet('Edit the policy', () => edit(place, policy ?? ''))),
      ),
    ),
    sites,
  ];
  return { view };
}

/** @param {string} note */
const isAboutPublicAcls = note => / --(un)?block-public/.test(note);

/** @param {Place['summary']} summary */
const aclWarning = summary => summary.access_notes.filter(isAboutPublicAcls).map(note => html`<p>${prose(note)}</p>`);

/** @param {string} bucket */
const readPolicy = async bucket =>
  (await ifFound(send('GET', bucket, '', { parameters: { policy: '' } })))?.responseText ?? '';

/** @type {(policy?: string) => Statement[]} */
const statementsIn = policy => (policy ? [JSON.parse(policy)?.Statement ?? []].flat() : []);

/** @param {Who} who */
const fullName = ({ kind, name }) => (kind === 'user' ? `user/${name}` : name);

/** @param {Who} who */
const sidOf = who => `kvfs-${fullName(who)}`;

/**
 * Replaces the statement for somebody, and returns their rights afterwards.
 * @type {(bucket: string, who: Who, statement?: Statement) => Promise<Admin.Holder | undefined>}
 */
async function setStatement(bucket, who, statement) {
  // `KVFS_BUCKETS=NAME:public` writes this one, without a Sid.
  const seeded = Object.entries({
    Effect: 'Allow',
    Principal: '*',
    Action: 's3:GetObject',
    Resource: `arn:aws:s3:::${bucket}/*`,
  });
  /** @param {Statement} it */
  const isSeeded = it =>
    Object.keys(it).length === seeded.length && seeded.every(([name, value]) => it[name] === value);

  const old = await readPolicy(bucket);
  const Statement = statementsIn(old).filter(it => it.Sid !== sidOf(who) && !(who.kind === 'public' && isSeeded(it)));
  if (statement) Statement.push({ Sid: sidOf(who), Effect: 'Allow', ...statement });
  const policy = { ...(old ? JSON.parse(old) : { Version: '2012-10-17' }), Statement };
  await writeSetting(bucket, '', 'policy', Statement.length ? JSON.stringify(policy) : undefined);

  const { access, is_public } = (await placeOf(bucket, '')).summary;
  if (!access) throw new Error('The policy was changed, but you may not see its effect.');
  return who.kind === 'public' && !is_public
    ? undefined
    : access.find(it => it.kind === who.kind && it.name === who.name);
}

/** @type {(start: string, holder?: Admin.Holder) => Error} */
const missed = (start, holder) =>
  new Error(holder ? `${start}: ${holder.text}. The cause: ${holder.because.join('; ')}.` : `${start}.`);

/** @param {Place} place */
const publish = ({ bucket }) =>
  askToChange({
    title: `Make ${bucket} public?`,
    body: html`<p class="risk">Everybody who can reach this store, and knows the name of a file, can then read it without a key.</p>`,
    action: 'Make public',
    isDanger: true,
    command: command('kvfs bucket access', bucket, '--read', 'public'),
    run: async () => {
      const now = await setStatement(bucket, PUBLIC, {
        Principal: '*',
        Action: ['s3:GetObject'],
        Resource: [`arn:aws:s3:::${bucket}/*`],
      });
      if (now?.rights.read !== 'all')
        throw missed('The statement was added, but the public cannot read everything', now);
    },
  });

/** @param {Place} place */
const blockPublic = ({ bucket }) =>
  askToChange({
    title: `Block public access to ${bucket}?`,
    body: html`<p>Public policies and ACLs no longer apply, and new ones are refused. Shared links keep working. While the
    policy has a public statement of yours, other accounts are refused too.</p>`,
    action: 'Block',
    command: command('kvfs bucket access', bucket, '--block-public'),
    run: async () => {
      await setStatement(bucket, PUBLIC);
      await writeSetting(
        bucket,
        '',
        'publicAccessBlock',
        tag(
          'PublicAccessBlockConfiguration',
          BLOCKS.map(name => tag(name, 'true')),
        ),
      );
      const { is_public, access } = (await placeOf(bucket, '')).summary;
      if (is_public)
        throw missed(
          'The bucket is still public',
          access?.find(it => it.kind === 'public'),
        );
    },
  });

/** @param {Place} place */
const unblock = ({ bucket }) =>
  askToChange({
    title: `Unblock public access to ${bucket}?`,
    body: html`<p class="risk">Public policies and ACLs apply again, also those that exist already.</p>`,
    action: 'Unblock',
    isDanger: true,
    command: command('kvfs bucket access', bucket, '--unblock-public'),
    run: () => writeSetting(bucket, '', 'publicAccessBlock'),
  });

/** @type {(place: Place, who: Who) => void} */
const revoke = ({ bucket, summary }, who) =>
  askToChange({
    title: who === PUBLIC ? `Make ${bucket} private?` : `Take ${bucket} away from ${visible(who.name)}?`,
    body:
      who === PUBLIC
        ? html`<p>The bucket policy no longer allows reads without a key. Shared links keep working.</p>${aclWarning(summary)}`
        : html`<p>Its statement is removed from the bucket policy.</p>`,
    action: who === PUBLIC ? 'Make private' : 'Remove the permission',
    command: command('kvfs bucket access', bucket, '--remove', fullName(who)),
    run: async () => {
      const now = await setStatement(bucket, who);
      if (now) throw missed(who === PUBLIC ? 'The bucket is still public' : `${who.name} still has permissions`, now);
    },
  });

/** @param {Place} place */
const grant = ({ bucket, summary }) =>
  askToChange({
    title: `Give access to ${bucket}`,
    body: html`${field('name', 'Name', { example: 'ann' })}<div class="pair">
    ${select('kind', 'It is', { user: 'a user of this account', account: 'another account' })}
    ${select('right', 'It may', { read: 'read', write: 'read and write' })}</div>`,
    action: 'Give access',
    command: ({ name, kind, right }) =>
      command('kvfs bucket access', bucket, `--${right}`, fullName({ kind, name: name || 'NAME' })),
    run: async ({ name, kind, right }) => {
      if (!/^[\w+=,.@-]+$/.test(name) || name === PUBLIC.name)
        throw new Error(`“${name}” is not the name of a user or an account.`);
      // Otherwise, whoever gets this name later would get the right.
      if (kind === 'user') await ifAllowed(call('GetUser', { UserName: name }));
      const now = await setStatement(
        bucket,
        { kind, name },
        {
          Principal: { AWS: [`arn:aws:iam::${kind === 'user' ? summary.owner : ''}:user/${name}`] },
          Action: right === 'write' ? [...READ, ...WRITE] : READ,
          Resource: [`arn:aws:s3:::${bucket}`, `arn:aws:s3:::${bucket}/*`],
        },
      );
      const isReached = now?.rights.read === 'all' && (right === 'read' || now.rights.write === 'all');
      if (!isReached)
        throw missed(
          `The statement was added, but the summary does not show that ${name} can ${right} everything`,
          now,
        );
    },
  });

/** @type {(place: Place, seen: string) => void} */
const edit = ({ bucket, summary }, seen) =>
  askToChange({
    title: `The policy of ${bucket}`,
    body: html`${area('policy', 'Policy, in JSON. An empty field removes it', { value: seen && indented(seen), rows: 14 })}
    ${when(!summary.is_public, () => checkbox('mayPublish', 'It may make the bucket public'))}`,
    action: 'Save',
    command: ({ policy }) =>
      policy.trim()
        ? command('aws s3api put-bucket-policy --bucket', bucket, '--policy', 'file://policy.json')
        : command('aws s3api delete-bucket-policy --bucket', bucket),
    run: async ({ policy, mayPublish }) => {
      const namesEverybody = statementsIn(policy.trim()).some(
        it => it?.Effect === 'Allow' && (it.NotPrincipal || JSON.stringify(it.Principal ?? '').includes('"*"')),
      );
      if (namesEverybody && !summary.is_public && !mayPublish) {
        throw new Error('This policy has a statement for everybody. Confirm that it may make the bucket public.');
      }
      if ((await readPolicy(bucket)) !== seen)
        throw new Error('Somebody has changed this policy. Nothing was saved. Cancel, and edit it again.');
      await writeSetting(bucket, '', 'policy', policy.trim() || undefined);
    },
  });
