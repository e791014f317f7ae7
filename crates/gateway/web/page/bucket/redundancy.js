// The storage policy of a bucket: whether new objects get copies or erasure coding.
import { html, nothing } from '../view.js';
import { clusterStatus, get } from '../api.js';
import { may } from '../caller.js';
import { askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { command, flag } from '../names.js';
import { admin, query } from '../requests.js';
import { state } from '../state.js';
import { count } from '../text.js';
import { quiet, setting, when } from '../widgets.js';

/** @typedef {Admin.PolicyJson} Policy The settings of the gateway apply to fields that are absent. */

/** @param {import('./place.js').Place} place */
export const view = ({ bucket, summary: { redundancy } }) =>
  redundancy &&
  setting(
    'Redundancy',
    html`<p>${describe(redundancy)}</p>`,
    when(may('operate'), () => quiet('Change', () => edit(bucket, redundancy), 'Change the redundancy')),
  );

/** @param {Policy} policy */
function describe({ ec, copies, write_quorum, read_quorum }) {
  const kind = ec ? `erasure coding ${ec}` : copies && count(copies, 'copy', 'copies');
  return [
    `New objects get ${kind ?? 'the default of the store'}.`,
    write_quorum && `The write quorum is ${write_quorum}.`,
    read_quorum && `The read quorum is ${read_quorum}.`,
  ]
    .filter(Boolean)
    .join(' ');
}

/** Returns the number of disks that can get new data. */
function disks() {
  return clusterStatus()?.nodes.filter(node => node.state === 'In').length ?? 0;
}

/**
 * @param {string} bucket
 * @param {Policy} policy
 */
function edit(bucket, policy) {
  let kind = policy.ec ? 'ec' : policy.copies ? 'copies' : 'default';
  /** @param {Event} event */
  const choose = event => {
    kind = /** @type {HTMLSelectElement} */ (event.target).value;
    state.draw();
  };
  /** @type {(value: string, text: string) => unknown} */
  const option = (value, text) => html`<option value=${value} ?selected=${kind === value}>${text}</option>`;

  askToChange({
    title: `Redundancy of ${bucket}`,
    body: () => html`<p>This applies to new objects. Existing objects stay as they are.</p>
      <label class="field"><span>Store new objects with</span><select name="kind" @change=${choose}>
        ${option('default', 'the default of the store')}${option('copies', 'copies')}${option('ec', 'erasure coding')}
      </select></label>
      ${
        kind === 'copies'
          ? html`${field('copies', 'Copies', { value: policy.copies, example: '3' })}
        <p class="soft small">Each copy needs its own disk. The store has ${count(disks(), 'disk')}.</p>`
          : nothing
      }
      ${
        kind === 'ec'
          ? html`${field('ec', 'Data and parity shards', { value: policy.ec, example: '4+2' })}
        <p class="soft small">4+2 needs 6 disks, and any 2 of them may fail. The store has
          ${count(disks(), 'disk')}.</p>`
          : nothing
      }
      <div class="pair">
        ${field('write', 'Write quorum of copies', { value: policy.write_quorum, example: 'default', isOptional: true })}
        ${field('read', 'Read quorum of copies', { value: policy.read_quorum, example: 'default', isOptional: true })}
      </div>`,
    action: 'Save',
    isEdit: true,
    command: it => {
      const flags = [
        flag('--copies', it.copies),
        flag('--ec', it.ec),
        flag('-W', it.write),
        flag('-R', it.read),
      ].flat();
      return command('kvfs bucket redundancy', bucket, flags.length ? flags : '--reset');
    },
    run: async (fields, changed) => {
      const current = await get('bucket/policy', { bucket });
      await admin('PUT', `bucket/policy?${query({ bucket })}`, edited(current, fields, changed));
    },
  });
}

/**
 * Returns a policy with the fields that the reader has changed. Throws if one of them is invalid.
 * @type {(current: Policy, fields: Record<string, string | undefined>, changed: Set<string>) => Policy}
 */
function edited(current, fields, changed) {
  const policy = { ...current };
  if (['kind', 'copies', 'ec'].some(name => changed.has(name))) {
    policy.ec = fields.ec && schemeOf(fields.ec);
    policy.copies = numberOf(fields.copies);
  }
  if (changed.has('write')) policy.write_quorum = numberOf(fields.write);
  if (changed.has('read')) policy.read_quorum = numberOf(fields.read);
  return policy;
}

/** @param {string} [text] */
function numberOf(text) {
  if (!text) return undefined;
  if (!/^\s*\d{1,2}\s*$/.test(text)) throw new Error(`“${text}” is not a whole number from 1 to 16.`);
  return Number(text);
}

/** @param {string} text Returns it as `4+2`. Throws if it is invalid, or would make uploads fail. */
function schemeOf(text) {
  const ec = text.replaceAll(' ', '');
  const [, data, parity] = /^(\d+)\+(\d+)$/.exec(ec) ?? [];
  if (!data) throw new Error(`“${text}” is not a number of data and parity shards, such as 4+2.`);
  // The store accepts such a policy, and then refuses the uploads.
  const needed = Number(data) + Number(parity);
  if (needed > disks()) {
    throw new Error(`${ec} needs ${needed} disks, and the store has ${disks()}. Add disks, or choose fewer shards.`);
  }
  return ec;
}
