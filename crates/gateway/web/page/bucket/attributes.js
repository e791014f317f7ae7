// The tags and the lock of an object.
import { html } from '../view.js';
import { readSetting, writeSetting } from '../api.js';
import { afterDays } from '../controls.js';
import { ask, field } from '../dialog.js';
import { command, visible } from '../names.js';
import { text } from '../requests.js';
import { exactly, facts, named, quiet, select, when } from '../widgets.js';
import { tag } from '../xml.js';
import { can } from './place.js';

/** @typedef {import('./object.js').Chosen} Chosen */
/** @typedef {import('../controls.js').Fields} Fields */
/** @typedef {{ Key: string, Value: string }} Tag */

export const MODES = {
  GOVERNANCE: 'Governance: a special permission can lift it',
  COMPLIANCE: 'Compliance: nobody can lift it',
};

/** @type {(chosen: Chosen, tagging: Element) => unknown} */
export function tagsView(chosen, tagging) {
  const { bucket, key, rights, reload } = chosen;
  const tags = tagsIn(tagging);
  const mayChange = can(rights, 'PutObjectTagging');

  /** @type {(dialog: object, edit: (tags: Tag[], fields: Fields) => Tag[]) => void} */
  const change = (dialog, edit) =>
    ask({
      ...dialog,
      command: (/** @type {Fields} */ fields) => aws(chosen, 'tagging', JSON.stringify({ TagSet: edit(tags, fields) })),
      run: async (/** @type {Fields} */ fields) => {
        // S3 replaces all tags at once, so those that others have added are read first.
        const all = edit(tagsIn(await readSetting(bucket, key, 'tagging')), fields);
        const set = tag(
          'TagSet',
          all.map(it => tag('Tag', [tag('Key', it.Key), tag('Value', it.Value)])),
        );
        await writeSetting(bucket, key, 'tagging', tag('Tagging', [set]));
        await reload();
      },
    });
  const set = () =>
    change(
      {
        title: 'Set a tag',
        body: [field('name', 'Name'), field('value', 'Value', { isOptional: true })],
        action: 'Save',
      },
      (all, { name, value }) => [...all.filter(it => it.Key !== name), { Key: name, Value: value }],
    );
  /** @param {string} name */
  const remove = name =>
    change(
      {
        title: `Remove the tag ${visible(name)}?`,
        body: html`<p>Policies and lifecycle rules can depend on it.</p>`,
        action: 'Remove the tag',
      },
      all => all.filter(it => it.Key !== name),
    );
  return when(
    tags.length || mayChange,
    () => html`<header><h3>Tags</h3>${when(mayChange, () => quiet('Set a tag', set))}</header>
    ${facts(
      tags.map(it => [
        it.Key,
        html`<span class="share">${named(it.Value)}
      ${when(mayChange, () => quiet('Remove', () => remove(it.Key), `Remove the tag ${visible(it.Key)}`))}</span>`,
      ]),
    )}`,
  );
}

/** @type {(chosen: Chosen, head: XMLHttpRequest) => unknown} */
export function lockView(chosen, head) {
  const { bucket, key, rights, reload } = chosen;
  const mode = head.getResponseHeader('x-amz-object-lock-mode') ?? undefined;
  const until = head.getResponseHeader('x-amz-object-lock-retain-until-date');
  const isHeld = head.getResponseHeader('x-amz-object-lock-legal-hold') === 'ON';

  /** @param {Fields} fields */
  const commandFor = fields => {
    try {
      return aws(chosen, 'retention', `Mode=${fields.mode},RetainUntilDate=${afterDays(fields.days)}`);
    } catch {
      // The dialog shows the error when it is submitted.
      return aws(chosen, 'retention', `Mode=${fields.mode},RetainUntilDate=TIME`);
    }
  };
  const retain = () =>
    ask({
      title: 'Retain this version',
      body: html`<p>It cannot be deleted during this time.</p>${field('days', 'Days from now')}${select('mode', 'Mode', MODES, mode)}`,
      action: 'Retain',
      isDanger: true,
      command: commandFor,
      run: async (/** @type {Fields} */ it) => {
        const retention = tag('Retention', [tag('Mode', it.mode), tag('RetainUntilDate', afterDays(it.days))]);
        await writeSetting(bucket, key, 'retention', retention);
        await reload();
      },
    });
  const status = isHeld ? 'OFF' : 'ON';
  const verb = isHeld ? 'Lift the legal hold' : 'Set a legal hold';
  const hold = () =>
    ask({
      title: `${verb}?`,
      body: html`<p>A version cannot be deleted while it has a legal hold.</p>`,
      action: verb,
      command: aws(chosen, 'legal-hold', `Status=${status}`),
      run: () => writeSetting(bucket, key, 'legal-hold', tag('LegalHold', [tag('Status', status)])).then(reload),
    });

  // Without the right to read a lock, the response does not mention it.
  /** @param {string} action */
  const absent = action => (can(rights, action) ? 'none' : 'you may not see it');
  return html`<h3>Lock</h3>${facts([
    ['Retention', until ? `${mode?.toLowerCase()}, until ${exactly(until)}` : absent('GetObjectRetention')],
    ['Legal hold', isHeld ? 'on' : absent('GetObjectLegalHold')],
  ])}<p>${when(can(rights, 'PutObjectRetention'), () => quiet('Set a retention', retain))}
    ${when(can(rights, 'PutObjectLegalHold'), () => quiet(verb, hold))}</p>`;
}

/** @type {(tagging?: Element) => Tag[]} */
const tagsIn = tagging =>
  [...(tagging?.querySelectorAll('Tag') ?? [])].map(it => ({ Key: text(it, 'Key'), Value: text(it, 'Value') }));

/** @type {(chosen: Chosen, name: string, value: string) => string} */
const aws = ({ bucket, key }, name, value) =>
  command(`aws s3api put-object-${name} --bucket`, bucket, '--key', key, `--${name}`, value);
