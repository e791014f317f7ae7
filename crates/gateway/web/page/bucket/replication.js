// The rules that replicate a bucket to other sites, with their lag and their failed objects.
import { html, nothing } from '../view.js';
import { get, send } from '../api.js';
import { may } from '../caller.js';
import { askToChange, suggesting } from '../controls.js';
import { field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, flag } from '../names.js';
import { text } from '../requests.js';
import { count, span } from '../text.js';
import { named, prose, quiet, setting, when } from '../widgets.js';
import { tag } from '../xml.js';
import { can } from './place.js';
import { changeRules, readRules } from './rule-list.js';

/**
 * @typedef {object} Progress See `RuleReport` in crates/gateway/s3/src/wire/replication.rs.
 * @property {string} target
 * @property {string} prefix
 * @property {boolean} deletes_versions
 * @property {boolean | null} has_versions
 * @property {boolean} is_comparing
 * @property {number} waiting
 * @property {number} lag_seconds
 * @property {string | null} problem
 * @property {number} failed
 * @property {{ key: string, reason: string }[]} failures
 */

const SHOWN_FAILURES = 5;

/** @param {import('./place.js').Place} place */
export async function load(place) {
  const { bucket } = place;
  const response = can(place, 'GetReplicationConfiguration')
    && await ifAllowed(send('GET', bucket, '', { parameters: { 'replication-status': '' } }));
  if (!response) return nothing;
  /** @type {Progress[]} */
  const rules = JSON.parse(response.responseText).rules;
  const targets = may('operate') ? (await get('targets')).filter(it => it.url.startsWith('s3+')).map(it => it.name) : [];
  const mayChange = can(place, 'PutReplicationConfiguration');

  const items = rules.map(rule => html`<li><strong>${rule.target}</strong><p class="small">${named(describe(rule))}</p>
    ${when(rule.problem, () => html`<p class="risk small">Interrupted: ${prose(rule.problem ?? '')}</p>`)}
    ${rule.failures.slice(0, SHOWN_FAILURES).map(it => html`<p class="risk small">${named(it.key)}: ${prose(it.reason)}</p>`)}
    ${when(mayChange, () => quiet('Remove', () => remove(bucket, rule.target), `Stop replicating to ${rule.target}`))}</li>`);
  return setting('Replication', rules.length ? html`<ul class="rules">${items}</ul>` : html`<p>The bucket is not copied to another site.</p>`,
    when(mayChange, () => quiet('Add a site', () => add(bucket, targets))));
}

/** @param {Progress} rule */
function describe(rule) {
  const isUpToDate = !rule.is_comparing && !rule.waiting && !rule.failed && !rule.problem;
  return [
    isUpToDate && 'Up to date.',
    rule.is_comparing && 'The existing files are not all copied yet.',
    rule.waiting && `Behind by ${count(rule.waiting, 'change')} and ${span(rule.lag_seconds)}.`,
    rule.failed && `${count(rule.failed, 'file')} could not be copied.`,
    rule.prefix && `Only names that begin with “${rule.prefix}” are copied.`,
    rule.has_versions === false && 'The target gets no old versions.',
    rule.deletes_versions && 'Permanent deletes are passed on.',
  ].filter(Boolean).join(' ');
}

/** @param {Element} rule Returns the name in its ARN. In the form of MinIO, a bucket follows that name. */
const targetOf = rule => text(rule, 'Destination > Bucket').split(':').slice(4).find(Boolean);

/** @type {(bucket: string, target: string) => void} */
const remove = (bucket, target) => askToChange({
  title: `Stop replicating to ${target}?`,
  body: html`<p>The target keeps its files, but does not get the changes that still wait.</p>`,
  action: 'Remove the rule',
  command: command('kvfs bucket replicate', bucket, '--to', target, '--off'),
  run: async () => {
    const rules = await readRules(bucket, 'replication');
    const rule = rules.find(it => targetOf(it) === target);
    if (!rule) throw new Error('Somebody has already removed this rule. Nothing was saved.');
    await changeRules(bucket, 'replication', { remove: rule });
  },
});

/** @type {(bucket: string, targets: string[]) => void} */
const add = (bucket, targets) => askToChange({
  title: `Replicate ${bucket} to another site`,
  body: html`<p>The existing files are copied too. The bucket must keep versions.</p>
    ${suggesting('target', 'Name of the target', targets)}
    <p class="soft small">An administrator registers the other site and its key with <code>kvfs target add</code>.</p>
    ${field('prefix', 'Names that begin with', { isOptional: true })}`,
  action: 'Add',
  command: it => command('kvfs bucket replicate', bucket, '--to', it.target || 'NAME', flag('--prefix', it.prefix)),
  run: it => changeRules(bucket, 'replication', { add: tag('Rule', [
    tag('Status', 'Enabled'),
    tag('Filter', [tag('Prefix', it.prefix)]),
    tag('Destination', [tag('Bucket', `arn:kvfs:s3:::${it.target}`)]),
  ]) }),
});
