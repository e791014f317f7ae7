// The lifecycle rules of a bucket.
//
// S3 can only replace all rules at once. So each change reads the document again, changes one rule in it, and sends it
// back. Rules that others have added since the page was loaded are kept.
import { html, nothing } from '../view.js';
import { ifFound, send } from '../api.js';
import { askToChange } from '../controls.js';
import { field } from '../dialog.js';
import { ifAllowed } from '../iam.js';
import { command, flag } from '../names.js';
import { named, quiet, setting, when } from '../widgets.js';
import { jsonOf, parseXml, sourceOf } from '../xml.js';
import { can } from './place.js';
import { append, change, describe, scope, textAt, valuesOf } from './rule.js';

/** @typedef {import('./rule.js').Values} Values */

/** The header with the one part of the configuration that is not in its document. */
const MINIMUM = 'x-amz-transition-default-minimum-object-size';

/** @param {import('./place.js').Place} place */
export async function load(place) {
  const { bucket, summary } = place;
  if (!can(place, 'GetLifecycleConfiguration')) return nothing;
  // S3 responds with an error if there is no rule, and such errors would crowd the trace.
  const stored = summary.lifecycle_rules === 0 ? storedIn() : await ifAllowed(read(bucket));
  if (!stored) return nothing;
  const rules = [...stored.configuration.children];
  const mayChange = can(place, 'PutLifecycleConfiguration');

  /** @param {Element} rule */
  const item = rule => html`<li>
    <strong>${named(idOf(rule))}</strong>${valuesOf(rule).isEnabled ? nothing : html` <span class="badge">disabled</span>`}
    <p class="small">${named(describe(rule))}</p>
    ${when(
      mayChange,
      () => html`${quiet('Edit', () => edit(bucket, rule, rules), `Edit the rule ${idOf(rule)}`)}
      ${quiet('Remove', () => remove(bucket, rule), `Remove the rule ${idOf(rule)}`)}`,
    )}
  </li>`;
  return setting(
    'Lifecycle',
    rules.length ? html`<ul class="rules">${rules.map(item)}</ul>` : html`<p>No rule deletes files.</p>`,
    when(mayChange, () => quiet('Add a rule', () => add(bucket, rules))),
  );
}

/** @param {Element} rule */
const idOf = rule => textAt(rule, 'ID');

/** @param {XMLHttpRequest} [response] Returns the rules, and the header that must be stored with them again. */
function storedIn(response) {
  const minimum = response?.getResponseHeader(MINIMUM);
  /** @type {Record<string, string>} */
  const headers = minimum ? { [MINIMUM]: minimum } : {};
  return { configuration: parseXml(response?.responseText ?? '<LifecycleConfiguration/>'), headers };
}

/** @param {string} bucket */
const read = async bucket => storedIn(await ifFound(send('GET', bucket, '', { parameters: { lifecycle: '' } })));

/**
 * Returns the command that adds a rule with these fields, in place of the `edited` one. `kvfs` has no flags for some
 * fields, and would also change other rules for the same prefix.
 * @type {(bucket: string, fields: Record<string, string>, rules: Element[], edited?: Element) => string}
 */
function commandFor(bucket, it, rules, edited) {
  const isShared = rules.some(
    rule =>
      rule !== edited &&
      ((rule.querySelector('Prefix')?.textContent ?? '') === it.prefix || idOf(rule) === `kvfs:${it.prefix}`),
  );
  if (it.isEnabled && !it.oldKept && 'prefix' in it && 'days' in it && !isShared) {
    return command(
      'kvfs bucket lifecycle',
      bucket,
      flag('--remove', edited && idOf(edited)),
      flag('--prefix', it.prefix),
      flag('--expire', it.days),
      flag('--old-versions', it.oldDays),
      flag('--uploads', it.uploadDays),
    );
  }

  // `aws` replaces all rules, so its command has to contain the other ones too.
  const configuration = parseXml(`<LifecycleConfiguration>${rules.map(sourceOf).join('')}</LifecycleConfiguration>`);
  try {
    change(edited ? configuration.children[rules.indexOf(edited)] : append(configuration, it.id), parse(it));
  } catch {
    // The dialog shows the error when it is submitted.
    return '# The command appears when the rule is complete.';
  }
  return command(
    'aws s3api put-bucket-lifecycle-configuration --bucket',
    bucket,
    '--lifecycle-configuration',
    jsonOf(configuration),
  );
}

/**
 * Lets `work` change the current configuration, and stores the result.
 * @param {string} bucket
 * @param {(configuration: Element) => void} work
 */
async function update(bucket, work) {
  const { configuration, headers } = await read(bucket);
  work(configuration);
  const parameters = { lifecycle: '' };
  // S3 refuses a configuration without rules.
  if (configuration.children.length === 0) await send('DELETE', bucket, '', { parameters });
  else await send('PUT', bucket, '', { parameters, headers, body: sourceOf(configuration) });
}

/**
 * Returns the rule that equals the one in the dialog. Throws if somebody else has changed or removed it.
 * @param {Element} configuration
 * @param {Element} seen
 */
function find(configuration, seen) {
  const rule = [...configuration.children].find(it => it.isEqualNode(seen));
  if (!rule) throw new Error('Somebody has changed or removed this rule. Nothing was saved. Cancel to see the rules.');
  return rule;
}

/** @type {(bucket: string, rules: Element[]) => void} */
const add = (bucket, rules) =>
  askToChange({
    title: 'Add a lifecycle rule',
    body: html`${field('id', 'Name', { example: 'old-logs' })}
    ${form({ isEnabled: true, prefix: '', days: '', oldDays: '', oldKept: '', uploadDays: '' })}`,
    action: 'Add the rule',
    command: fields => commandFor(bucket, fields, rules),
    /** @param {Record<string, string>} fields */
    run: fields =>
      update(bucket, configuration => {
        if ([...configuration.children].some(rule => idOf(rule) === fields.id)) {
          throw new Error(`There is a rule with the name “${fields.id}” already. Choose another name.`);
        }
        change(append(configuration, fields.id), parse(fields));
      }),
  });

/**
 * @param {string} bucket
 * @param {Element} rule
 * @param {Element[]} rules
 */
function edit(bucket, rule, rules) {
  const values = valuesOf(rule);
  askToChange({
    title: `Edit the rule ${idOf(rule)}`,
    body: html`${values.prefix === undefined ? html`<p>It applies to ${named(scope(rule))}. This stays as it is.</p>` : nothing}
      ${values.days === undefined ? html`<p>Its expiration has no number of days, and stays as it is.</p>` : nothing}
      ${form(values)}`,
    action: 'Save',
    isEdit: true,
    command: fields => commandFor(bucket, fields, rules, rule),
    /** @param {Record<string, string>} fields */
    run: fields => update(bucket, configuration => change(find(configuration, rule), parse(fields))),
  });
}

/**
 * @param {string} bucket
 * @param {Element} rule
 */
const remove = (bucket, rule) =>
  askToChange({
    title: `Remove the rule ${idOf(rule)}?`,
    body: html`<p>${named(describe(rule))}</p><p>Without the rule, these files stay, unless another rule deletes them.</p>`,
    action: 'Remove the rule',
    command: command('kvfs bucket lifecycle', bucket, flag('--remove', idOf(rule))),
    run: () => update(bucket, configuration => find(configuration, rule).remove()),
  });

/** @param {Values} values */
function form(values) {
  /** @type {(name: Exclude<keyof Values, 'isEnabled'>, label: string, example: string) => unknown} */
  const input = (name, label, example) =>
    values[name] === undefined ? nothing : field(name, label, { value: values[name], example, isOptional: true });
  return html`${input('prefix', 'Prefix: the rule applies to names that begin with it', 'all files')}
    <div class="pair">
      ${input('days', 'Delete files after (days)', 'never')}
      ${input('uploadDays', 'Abort incomplete uploads after (days)', 'never')}
      ${input('oldDays', 'Delete old versions after (days)', 'never')}
      ${input('oldKept', 'Old versions to keep in any case', 'none')}
    </div>
    <label class="check"><input type="checkbox" name="isEnabled" ?checked=${values.isEnabled}> Enabled</label>
    <p class="risk">The rule also deletes existing files and versions that are old enough.</p>`;
}

/**
 * Returns the values of a submitted form. Throws if a number is invalid.
 * @param {Record<string, string | undefined>} fields
 * @returns {Values}
 */
function parse(fields) {
  /** @param {string} name */
  const whole = name => {
    const text = fields[name]?.trim();
    if (text && !/^0*[1-9]\d*$/.test(text)) throw new Error(`“${text}” is not a whole number above 0.`);
    return text;
  };
  return {
    isEnabled: Boolean(fields.isEnabled),
    prefix: fields.prefix,
    days: whole('days'),
    oldDays: whole('oldDays') ?? '',
    oldKept: whole('oldKept') ?? '',
    uploadDays: whole('uploadDays') ?? '',
  };
}
