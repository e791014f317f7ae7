// The lifecycle rules of a bucket.
//
// S3 can only replace all rules at once. So each change reads the document again, changes one rule in it, and sends it
// back. Rules that others have added since the page was loaded are kept.
import { html, nothing } from './view.js';
import { ask, field } from './dialog.js';
import { folder } from './folder.js';
import { path, s3 } from './requests.js';
import { append, change, describe, scope, textAt, valuesOf } from './rule.js';

/** @typedef {import('./rule.js').Values} Values */

const NAMESPACE = 'http://s3.amazonaws.com/doc/2006-03-01/';

/**
 * The rules of the bucket that is shown, or why they are unknown. Neither if the user may not read them.
 * @type {{ rules?: Element[], problem?: string }}
 */
let shown = {};

/** Fetches the rules. If that fails, the rest of the page still works: a user may only be allowed to read files. */
export async function load() {
  const { bucket } = folder;
  const found = await read(bucket).then(
    configuration => ({ rules: [...configuration.children] }),
    error => ({ problem: error.status === 403 ? undefined : error.message }),
  );
  if (bucket === folder.bucket) shown = found;
}

export function view() {
  const { bucket } = folder;
  const { rules, problem } = shown;
  if (!rules && !problem) return nothing;
  if (!rules) return html`<h3>Lifecycle</h3><p class="soft">The rules are not available. ${problem}</p>`;

  /** @param {Element} rule */
  const item = rule => html`<li>
    <strong>${idOf(rule)}</strong>${valuesOf(rule).isEnabled ? nothing : html` <span class="soft">disabled</span>`}
    <p class="small">${describe(rule)}</p>
    <p><button class="quiet" aria-label=${`Edit the rule ${idOf(rule)}`} @click=${() => edit(bucket, rule)}>Edit</button>
      <button class="quiet" aria-label=${`Remove the rule ${idOf(rule)}`}
        @click=${() => remove(bucket, rule)}>Remove</button></p>
  </li>`;
  return html`<h3>Lifecycle</h3>
    ${rules.length ? html`<ul class="rules">${rules.map(item)}</ul>` : html`<p>No rule deletes files.</p>`}
    <p><button class="quiet" @click=${() => add(bucket)}>Add a rule</button></p>`;
}

/** @param {Element} rule */
const idOf = rule => textAt(rule, 'ID');

/**
 * Sends a request for the lifecycle configuration.
 * @param {string} method
 * @param {string} bucket
 * @param {string} [body]
 * @returns {Promise<XMLHttpRequest>}
 */
function send(method, bucket, body) {
  const options = /** @type {object} */ ({ parameters: { lifecycle: '' }, body });
  return s3(method, path(bucket), options);
}

/**
 * Returns the element `LifecycleConfiguration`. It is empty if the bucket has no rules.
 * @param {string} bucket
 * @returns {Promise<Element>}
 */
async function read(bucket) {
  try {
    const root = (await send('GET', bucket)).responseXML?.documentElement;
    // S3 allows control characters in a prefix, but the XML parser of a browser does not.
    if (root?.localName !== 'LifecycleConfiguration' || root.querySelector('parsererror')) {
      throw new Error('The browser cannot read them. Use an S3 client.');
    }
    return root;
  } catch (error) {
    if (/** @type {{ status?: number }} */ (error).status !== 404) throw error;
    return document.implementation.createDocument(NAMESPACE, 'LifecycleConfiguration').documentElement;
  }
}

/**
 * Lets `work` change the present configuration, and stores the result.
 * @param {string} bucket
 * @param {(configuration: Element) => void} work
 */
async function update(bucket, work) {
  try {
    const configuration = await read(bucket);
    work(configuration);
    // An XML parser would turn a literal carriage return into a line feed.
    const body = new XMLSerializer().serializeToString(configuration).replaceAll('\r', '&#13;');
    // S3 refuses a configuration without rules.
    await (configuration.children.length ? send('PUT', bucket, body) : send('DELETE', bucket));
  } finally {
    await load();
  }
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

/** @param {string} bucket */
const add = bucket => ask({
  title: 'Add a lifecycle rule',
  body: html`${field('id', 'Name', { example: 'old-logs' })}
    ${form({ isEnabled: true, prefix: '', days: '', oldDays: '', oldKept: '', uploadDays: '' })}`,
  action: 'Add the rule',
  /** @param {Record<string, string>} fields */
  run: fields => update(bucket, configuration => {
    if ([...configuration.children].some(rule => idOf(rule) === fields.id)) {
      throw new Error(`There is a rule with the name “${fields.id}” already. Choose another name.`);
    }
    change(append(configuration, fields.id), parse(fields));
  }),
});

/**
 * @param {string} bucket
 * @param {Element} rule
 */
function edit(bucket, rule) {
  const values = valuesOf(rule);
  ask({
    title: `Edit the rule ${idOf(rule)}`,
    body: html`${values.prefix === undefined ? html`<p>It applies to ${scope(rule)}. This stays as it is.</p>` : nothing}
      ${values.days === undefined ? html`<p>Its expiration has no number of days, and stays as it is.</p>` : nothing}
      ${form(values)}`,
    action: 'Save',
    /** @param {Record<string, string>} fields */
    run: fields => update(bucket, configuration => change(find(configuration, rule), parse(fields))),
  });
}

/**
 * @param {string} bucket
 * @param {Element} rule
 */
const remove = (bucket, rule) => ask({
  title: `Remove the rule ${idOf(rule)}?`,
  body: html`<p>${describe(rule)}</p><p>Without the rule, these files stay, unless another rule deletes them.</p>`,
  action: 'Remove the rule',
  run: () => update(bucket, configuration => find(configuration, rule).remove()),
});

/** @param {Values} values */
function form(values) {
  /** @type {(name: Exclude<keyof Values, 'isEnabled'>, label: string, example: string) => unknown} */
  const input = (name, label, example) => (values[name] === undefined
    ? nothing
    : field(name, label, { value: values[name], example, isOptional: true }));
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
  const oldDays = whole('oldDays') ?? '';
  const oldKept = whole('oldKept') ?? '';
  if (oldKept && !oldDays) throw new Error('To keep some old versions, enter the days after which the others are deleted.');
  return {
    isEnabled: Boolean(fields.isEnabled),
    prefix: fields.prefix,
    days: whole('days'),
    oldDays,
    oldKept,
    uploadDays: whole('uploadDays') ?? '',
  };
}
