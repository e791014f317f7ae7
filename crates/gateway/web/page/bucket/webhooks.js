// The rules by which a bucket sends events to webhooks and message brokers.
import { html, nothing } from '../view.js';
import { get } from '../api.js';
import { may } from '../caller.js';
import { askToChange, orUndo, suggesting } from '../controls.js';
import { field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, flag } from '../names.js';
import { text } from '../requests.js';
import { count, span } from '../text.js';
import { named, prose, quiet, select, setting, when } from '../widgets.js';
import { tag, textsOf } from '../xml.js';
import { can } from './place.js';
import { changeRules, readRules } from './rule-list.js';
import {
  addressView,
  checkTarget,
  isSite,
  removeTarget,
  reportTest,
  secretField,
  storeTarget,
  targetCommand,
} from './targets.js';

/** @typedef {import('../controls.js').Fields} Fields */
/** @typedef {import('./place.js').Place} Place */

/** @type {Record<string, string>} */
const EVENTS = { put: 's3:ObjectCreated:*', delete: 's3:ObjectRemoved:*' };

/**
 * @param {Place} place
 * @param {Admin.Target[]} [targets] Absent if the caller may not list them.
 * @param {Admin.CursorInfo[]} [cursors] The progress of each target. Absent if the caller may not read it.
 */
export async function load(place, targets, cursors) {
  const { bucket } = place;
  const rules = can(place, 'GetBucketNotification') && (await ifAllowed(readRules(bucket, 'notification')));
  if (!rules) return nothing;
  const names = targets?.filter(it => !isSite(it)).map(it => it.name) ?? [];
  const mayChange = can(place, 'PutBucketNotification');

  /** @param {Element} rule */
  function item(rule) {
    const target = targetOf(rule);
    const filters = [...rule.querySelectorAll('FilterRule')].map(it => `${text(it, 'Name')} “${text(it, 'Value')}”`);
    const remove = () =>
      askToChange({
        title: `Stop sending these events to ${target}?`,
        body: html`<p>If this is its last rule, pending events are discarded.</p>`,
        action: 'Remove the rule',
        command: command('kvfs bucket notify', bucket, flag('--remove', text(rule, 'Id') || target)),
        run: () => changeRules(bucket, 'notification', { remove: rule }),
      });
    const known = targets?.find(it => it.name === target);
    const cursor = cursors?.find(it => it.kind === 'target' && it.name === target);
    return html`<li><strong>${target}</strong>${addressView(known)}
      <p class="small">${named([...textsOf(rule, 'Event'), ...filters].join(', '))}</p>
      ${when(targets && !known, () => html`<p class="risk small">The store has no target with this name.</p>`)}
      ${cursor && deliveryView(cursor)}
      ${when(mayChange, () => quiet('Remove', remove, `Remove the rule for ${target}`))}</li>`;
  }
  return setting(
    'Event notifications',
    rules.length ? html`<ul class="rules">${rules.map(item)}</ul>` : html`<p>No events are sent.</p>`,
    when(mayChange, () => quiet('Add a webhook or broker', () => add(place, names, rules))),
  );
}

/** @param {Admin.CursorInfo} cursor Returns how far the events of this bucket have reached a target. */
function deliveryView({ waiting, lag_seconds, missed, problem }) {
  return html`<p class="small">${waiting ? `Behind by ${count(waiting, 'change')} and ${span(lag_seconds)}.` : 'No event waits.'}
      ${when(missed, () => `It has missed ${count(missed, 'change')}.`)}</p>
    ${when(problem, () => html`<p class="risk small">Interrupted: ${prose(problem ?? '')}</p>`)}`;
}

/**
 * Returns the name in a rule's ARN. MinIO's `arn:minio:sqs::ID:KIND` names `KIND-ID`, except for a webhook.
 * @param {Element} rule
 */
function targetOf(rule) {
  const [, partition, , , id, last] = text(rule, 'Queue').split(':');
  if (partition !== 'minio') return last;
  return last === 'webhook' ? id : `${last}-${id}`;
}

/** Returns the fields with which an administrator registers a target. */
const newTarget = () => html`
  ${field('url', 'Its address, if it is new', { example: 'https://app.example.org/hook', isOptional: true })}
  <p class="soft small">A broker has an address such as <code>kafka://HOST:9092/TOPIC</code> or
    <code>amqp://HOST?exchange=s3&amp;routing-key=new</code>. For TLS, write <code>kafka+tls</code> or <code>amqps</code>.</p>
  ${secretField('Its token, or USER:PASSWORD for a broker')}`;

/**
 * Returns the target that the dialog describes, unless the store has it already.
 * @type {(fields: Fields, owner: string) => Promise<Admin.Target | undefined>}
 */
async function targetToAdd({ target: name, url: entered, token }, owner) {
  const url = entered?.trim();
  if (!url && token)
    throw new Error('A token is stored only with a new address. Enter the address, or clear the token.');
  if (!url) return undefined;
  const known = (await get('targets')).find(it => it.name === name);
  if (known && (known.url !== url || token)) {
    throw new Error(`The target ${name} exists. Choose another name, or change its address or token under “Targets”.`);
  }
  return known ? undefined : { name, url, accounts: [owner] };
}

/** @type {(rules: Element[], fields: Fields) => Element[]} Returns the rules with the target and filters of the dialog. */
const rulesLike = (rules, fields) =>
  rules.filter(
    rule =>
      targetOf(rule) === fields.target &&
      ['prefix', 'suffix'].every(name => {
        const filter = [...rule.querySelectorAll('FilterRule')].find(it => text(it, 'Name').toLowerCase() === name);
        return (filter ? text(filter, 'Value') : '') === fields[name];
      }),
  );

/**
 * Returns the events for the command, which replaces a rule with the same target and filters.
 * @type {(rules: Element[], fields: Fields) => string}
 */
const eventsFor = (rules, fields) => [...textsOf(rulesLike(rules, fields)[0], 'Event'), fields.events].join(',');

/**
 * Returns the rule for those events of the dialog that no rule sends yet. Throws if there are none.
 * @type {(rules: Element[], fields: Fields) => string}
 */
function ruleFor(rules, fields) {
  const sent = rulesLike(rules, fields).flatMap(rule => textsOf(rule, 'Event'));
  const wanted = fields.events.split(',').map(name => EVENTS[name]);
  const events = wanted.filter(event => !sent.includes(event));
  if (events.length === 0) throw new Error(`A rule already sends these events to ${fields.target}.`);
  const filters = ['prefix', 'suffix']
    .filter(name => fields[name])
    .map(name => tag('FilterRule', [tag('Name', name), tag('Value', fields[name])]));
  return tag('QueueConfiguration', [
    tag('Queue', `arn:kvfs:sqs:::${fields.target}`),
    ...events.map(event => tag('Event', event)),
    filters.length ? tag('Filter', [tag('S3Key', filters)]) : '',
  ]);
}

/** @type {(place: Place, targets: string[], rules: Element[]) => void} */
const add = ({ bucket, summary }, targets, rules) =>
  askToChange({
    title: 'Send events to a webhook or broker',
    body: html`${suggesting('target', 'Name of the target', targets)}
    ${
      may('root')
        ? newTarget()
        : html`<p class="soft small">An administrator registers targets with <code>kvfs target add</code>.</p>`
    }
    ${select('events', 'Events', { 'put,delete': 'Writes and deletes', put: 'Writes', delete: 'Deletes' })}
    <div class="pair">${field('prefix', 'Names that begin with', { isOptional: true })}
      ${field('suffix', 'Names that end with', { isOptional: true })}</div>`,
    action: 'Add',
    command: it => [
      it.url &&
        targetCommand(it.target, it.url, ['--account', summary.owner], flag('--token-file', it.token && 'FILE')),
      command(
        'kvfs bucket notify',
        bucket,
        '--target',
        it.target || 'NAME',
        '--events',
        eventsFor(rules, it),
        flag('--prefix', it.prefix),
        flag('--suffix', it.suffix),
      ),
    ],
    run: async it => {
      const target = await targetToAdd(it, summary.owner);
      const rule = ruleFor(await readRules(bucket, 'notification'), it);
      const addRule = () => changeRules(bucket, 'notification', { add: rule });
      if (!target) return addRule();

      const check = await checkTarget(target, it.token);
      await storeTarget(target, it.token);
      await orUndo(addRule, () => removeTarget(target.name), `The target ${target.name} was added without a rule.`);
      return reportTest(target.name, check);
    },
  });
