// The rights of a user, group or role: for buckets, by attached policies, and by inline policies.
import { html } from './view.js';
import { askToApply } from './access-plan.js';
import { area, askToChange, button, progress, row, section } from './controls.js';
import { ask, field } from './dialog.js';
import { remarkOn } from './effective.js';
import { all, call, documentIn, inline, inlineNames, named, setInline } from './iam.js';
import { command, iamCommand, visible } from './names.js';
import { PlaceFields } from './places.js';
import { text } from './requests.js';
import { BUCKETS, PERMISSIONS } from './rights.js';
import { attempt } from './state.js';

/** @typedef {import('./iam.js').Holder} Holder */
/** @typedef {import('./rights.js').Right} Right */

const RIGHTS = { read: 'read', write: 'read and write' };

const EXAMPLE = JSON.stringify({
  Version: '2012-10-17',
  Statement: [{ Effect: 'Allow', Action: 's3:GetObject', Resource: 'arn:aws:s3:::BUCKET/*' }],
});

/**
 * @param {Holder} holder
 * @param {import('./effective.js').Access} access
 * @param {import('./rights.js').Rights} [rights]
 */
export function bucketsView(holder, access, rights) {
  /** @param {string} place */
  const remove = place =>
    askToApply({
      subject: PERMISSIONS,
      title: `Take ${place} away from ${holder.name}?`,
      body: () => html`<p>Permissions from groups and other policies stay.</p>`,
      action: 'Remove the permission',
      command:
        holder.kind === 'User'
          ? command('kvfs user detach', holder.name, '--bucket', place)
          : inlineCommand(holder, BUCKETS),
      change: () => ({ ...holder, remove: [place] }),
    });
  return section({
    title: 'Buckets and folders',
    buttons: [button('Add a permission', '', () => setRight(holder, rights))],
    rows:
      rights &&
      [...rights].map(([place, { right, isEdited }]) =>
        row(
          html`<strong>${visible(place)}</strong>`,
          RIGHTS[right] + (isEdited ? ` (edited in the policy ${BUCKETS})` : remarkOn(access, holder, place, right)),
          button('Change', place, () => setRight(holder, rights, place, right)),
          button('Remove', place, () => remove(place)),
        ),
      ),
    empty: 'It has no permissions of its own for a bucket.',
  });
}

/**
 * @param {Holder} holder
 * @param {Element[]} [attached]
 * @param {string[]} [names] Those of the inline policies.
 */
export function policiesView(holder, attached, names) {
  /** @param {Element} policy */
  const attachedRow = policy => {
    const name = text(policy, 'PolicyName');
    const PolicyArn = text(policy, 'PolicyArn');
    return row(
      html`<strong>${name}</strong>`,
      'attached',
      button('Show', name, () => attempt(progress, () => showManaged(name, PolicyArn))),
      button('Detach', name, () => askToRemove(holder, name, 'Detach', { PolicyArn })),
    );
  };
  /** @param {string} name */
  const inlineRow = name =>
    row(
      html`<strong>${name}</strong>`,
      name === BUCKETS ? 'inline, for the buckets and folders above' : 'inline',
      button('Edit', name, () => attempt(progress, () => editInline(holder, name))),
      button('Remove', name, () => askToRemove(holder, name, 'Delete', { PolicyName: name })),
    );
  return section({
    title: 'Policies',
    buttons: [
      button('Attach a policy', '', () => attempt(progress, () => attach(holder))),
      button('Write a policy', '', () => addInline(holder)),
    ],
    rows: (attached || names) && [...(attached ?? []).map(attachedRow), ...(names ?? []).map(inlineRow)],
    empty: 'It has no policies.',
  });
}

/**
 * Returns a policy with indentation. One that has several lines stays as its author wrote it.
 * @param {string} policy
 */
export const indented = policy => (policy.trim().includes('\n') ? policy : JSON.stringify(JSON.parse(policy), null, 2));

/** @type {(holder: Holder, PolicyName: string) => string} */
export const inlineCommand = (holder, PolicyName) =>
  iamCommand(`Put${holder.kind}Policy`, { ...named(holder), PolicyName, PolicyDocument: 'file://policy.json' });

/**
 * Asks for a right. Without `place`, also asks where it applies.
 * @param {Holder} holder
 * @param {import('./rights.js').Rights} [present]
 * @param {string} [place]
 * @param {Right} [right]
 */
function setRight(holder, present, place, right = 'read') {
  const places = place ? undefined : new PlaceFields();
  askToApply({
    subject: PERMISSIONS,
    initial: { right },
    title: place ? `Change the permission for ${place}` : `Add a permission for ${holder.name}`,
    body: () => html`${places?.one('place', 'Bucket or folder', 'logs, or home/ann/')}
    <label class="field"><span>Right</span><select name="right">${Object.entries(RIGHTS).map(
      ([value, words]) => html`<option value=${value} ?selected=${value === right}>${words}</option>`,
    )}</select></label>`,
    action: 'Save',
    command: fields => {
      if (holder.kind !== 'User') return inlineCommand(holder, BUCKETS);
      const chosen = place ?? (fields.place.trim() || 'BUCKET');
      // `user add` never lowers a permission.
      const lowers = fields.right === 'read' && (present?.get(chosen) ?? present?.get(`${chosen}/`))?.right === 'write';
      return [
        lowers && command('kvfs user detach', holder.name, '--bucket', chosen),
        command('kvfs user add', holder.name, `--${fields.right}`, chosen),
      ];
    },
    change: fields => {
      const chosen = place ?? fields.place?.trim();
      return chosen ? { ...holder, mode: 'set', grant: { [chosen]: fields.right } } : undefined;
    },
  });
}

/**
 * @param {string} name
 * @param {string} PolicyArn
 */
async function showManaged(name, PolicyArn) {
  const [policy] = (await call('GetPolicy', { PolicyArn })).getElementsByTagName('Policy');
  const result = await call('GetPolicyVersion', { PolicyArn, VersionId: text(policy, 'DefaultVersionId') });
  const [version] = result.getElementsByTagName('PolicyVersion');
  ask({
    title: `The policy ${name}`,
    body: html`<pre tabindex="0">${indented(documentIn(version, 'Document'))}</pre>`,
    command: iamCommand('GetPolicyVersion', { PolicyArn, VersionId: text(policy, 'DefaultVersionId') }),
  });
}

/**
 * @param {Holder} holder
 * @param {string} name
 * @param {'Detach' | 'Delete'} verb
 * @param {import('./iam.js').Parameters} which
 */
const askToRemove = (holder, name, verb, which) =>
  askToChange({
    title: `${verb} the policy ${name}?`,
    body: html`<p>What it allows or denies no longer applies to ${holder.name}.</p>`,
    action: `${verb} the policy`,
    command: iamCommand(`${verb}${holder.kind}Policy`, { ...named(holder), ...which }),
    run: () => call(`${verb}${holder.kind}Policy`, { ...named(holder), ...which }),
  });

/** @param {Holder} holder */
async function attach(holder) {
  const policies = await all('ListPolicies', {}, 'Policies');
  askToChange({
    title: `Attach a policy to ${holder.name}`,
    body: html`<label class="field"><span>Policy</span><select name="policy" required>
      <option value="">Choose one</option>
      ${policies.map(it => html`<option value=${text(it, 'Arn')}>${text(it, 'PolicyName')}</option>`)}</select></label>`,
    action: 'Attach',
    command: fields =>
      iamCommand(`Attach${holder.kind}Policy`, { ...named(holder), PolicyArn: fields.policy || 'ARN' }),
    run: fields => call(`Attach${holder.kind}Policy`, { ...named(holder), PolicyArn: fields.policy }),
  });
}

/** @param {string} policy */
const editor = policy => area('policy', 'Policy, in JSON', { value: indented(policy), rows: 14 });

/** @param {Holder} holder */
const addInline = holder =>
  askToChange({
    title: `Write a policy for ${holder.name}`,
    body: html`${field('name', 'Name', { example: 'read-reports' })}${editor(EXAMPLE)}`,
    action: 'Save',
    command: fields => inlineCommand(holder, fields.name || 'NAME'),
    run: async fields => {
      const name = fields.name.trim();
      // IAM would replace it.
      if ((await inlineNames(holder)).includes(name)) {
        throw new Error(`There is a policy with the name “${name}” already. Choose another name.`);
      }
      await setInline(holder, name, fields.policy, '');
    },
  });

/**
 * @param {Holder} holder
 * @param {string} name
 */
async function editInline(holder, name) {
  const seen = await inline(holder, name);
  askToChange({
    title: `Edit the policy ${name}`,
    body: editor(seen),
    action: 'Save',
    command: inlineCommand(holder, name),
    isEdit: true,
    run: fields => setInline(holder, name, fields.policy, seen),
  });
}
