// Checks whether a user or role may do something, and shows the statement that decides.
import { html, nothing } from './view.js';
import { area, linesOf, submitted, suggesting } from './controls.js';
import { field } from './dialog.js';
import { call } from './iam.js';
import { text } from './requests.js';
import { split } from './rights.js';
import { attempt } from './state.js';
import { sentence } from './text.js';
import { prose } from './widgets.js';

/** @typedef {import('./iam.js').Holder} Holder */

const COMMON_ACTIONS = ['s3:GetObject', 's3:GetObjectVersion', 's3:ListBucket', 's3:PutObject', 's3:DeleteObject'];

/**
 * Returns a function that draws the form. Its result is forgotten when the page is loaded again after a change.
 * @param {Holder} holder
 */
export function checkForm(holder) {
  /** @type {{ problem?: string, isBusy: boolean, result?: Element }} */
  const check = { isBusy: false };

  /** @param {SubmitEvent} event */
  const submit = event => {
    const fields = submitted(event);
    check.result = undefined;
    attempt(check, async () => {
      const response = await call('SimulatePrincipalPolicy', parametersOf(holder, fields));
      check.result = response.querySelector('EvaluationResults > member') ?? undefined;
    });
  };
  return () => html`<form @submit=${submit}>
    <h2>Check a permission</h2>
    ${suggesting('action', 'Action', COMMON_ACTIONS)}
    ${field('resource', 'Bucket, file or ARN', { example: 'logs/today.txt' })}
    ${area('context', 'Values for conditions, one per line', { example: 'aws:SourceIp=10.0.0.7', rows: 1 })}
    <p class="buttons"><button ?disabled=${check.isBusy}>Check</button></p>
    ${check.problem ? html`<p class="risk" role="alert">${check.problem}</p>` : nothing}
    <p class="decision" role="status">${check.result ? decision(check.result) : nothing}</p>
  </form>`;
}

/**
 * @param {Holder} holder
 * @param {import('./controls.js').Fields} fields
 */
function parametersOf({ kind, name }, fields) {
  const action = fields.action.trim();
  const context = linesOf(fields.context);
  let resource = fields.resource.trim().replace(/^s3:\/\//, '');
  if (!resource.startsWith('arn:')) {
    // A real list is a request for the bucket, and always has a prefix.
    if (/^s3:ListBucket/i.test(action)) {
      const [bucket, prefix] = split(resource);
      context.push(`s3:prefix=${prefix}`);
      resource = bucket;
    }
    resource = `arn:aws:s3:::${resource}`;
  }

  /** @type {import('./iam.js').Parameters} */
  const parameters = {
    PolicySourceArn: `arn:aws:iam:::${kind.toLowerCase()}/${name}`,
    'ActionNames.member.1': action,
    'ResourceArns.member.1': resource,
  };
  context.forEach((line, nth) => {
    const [, key, value] = /^([^=]+)=(.*)$/.exec(line) ?? [];
    if (!key) throw new Error(`“${line}” is not a condition value. Enter KEY=VALUE.`);
    parameters[`ContextEntries.member.${nth + 1}.ContextKeyName`] = key;
    parameters[`ContextEntries.member.${nth + 1}.ContextKeyValues.member.1`] = value;
  });
  return parameters;
}

/** @param {Element} result */
function decision(result) {
  const isAllowed = text(result, 'EvalDecision') === 'allowed';
  return html`<strong class=${isAllowed ? '' : 'risk'}>${isAllowed ? 'Allowed.' : 'Refused.'}</strong>
    ${prose(sentence(text(result, 'KvfsReason')))}`;
}
