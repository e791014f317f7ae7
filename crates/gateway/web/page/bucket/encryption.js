// The default encryption of a bucket.
//
// Its document has parts that the dialog does not show: `BucketKeyEnabled`, and a block of SSE-C. They stay as they are.
import { html } from '../view.js';
import { readSetting, writeSetting } from '../api.js';
import { askToChange, orUndo } from '../controls.js';
import { field, redraw } from '../dialog.js';
import { command, flag } from '../names.js';
import { sentence } from '../text.js';
import { inputOf, quiet, select, setting, when } from '../widgets.js';
import { sourceOf, tag, textsOf } from '../xml.js';
import { can } from './place.js';

const KMS = 'aws:kms';
const ALGORITHMS = { AES256: 'On (SSE-S3)', [KMS]: 'On, with a named key (SSE-KMS)', off: 'Off' };

/** @param {import('./place.js').Place} place */
export async function load(place) {
  const { bucket, summary } = place;
  const mayChange = can(place, 'GetEncryptionConfiguration') && can(place, 'PutEncryptionConfiguration');
  const stored = mayChange && summary.is_encrypted ? await readSetting(bucket, '', 'encryption') : undefined;
  return setting(
    'Encryption',
    html`<p>${summary.is_encrypted ? sentence(summary.encryption || 'on') : 'Off.'}</p>`,
    when(mayChange, () => quiet('Change', () => edit(bucket, stored), 'Change the encryption')),
  );
}

/** @type {(bucket: string, stored?: Element) => void} */
function edit(bucket, stored) {
  const [first = 'AES256'] = textsOf(stored, 'SSEAlgorithm');
  let chosen = first;
  /** @param {Event} event */
  const choose = event => {
    chosen = inputOf(event).value;
    redraw();
  };
  const value = textsOf(stored, 'KMSMasterKeyID')[0];
  askToChange({
    title: `Encryption of ${bucket}`,
    body: () => html`<p>This applies to new objects. Existing objects stay as they are.</p>
      <div @change=${choose}>${select('algorithm', 'Server-side encryption', ALGORITHMS, first)}</div>
      ${when(chosen === KMS, () => field('key', 'Named key', { value, example: 'default', isOptional: true }))}`,
    action: 'Save',
    isEdit: stored !== undefined,
    command: ({ algorithm, key }) =>
      command(
        'kvfs bucket encrypt',
        bucket,
        algorithm === 'off' ? '--off' : flag('--key', algorithm === KMS ? key || 'default' : undefined),
      ),
    run: ({ algorithm, key }) => save(bucket, algorithm, key),
  });
}

/** @type {(bucket: string, algorithm: string, key?: string) => Promise<void>} */
async function save(bucket, algorithm, key) {
  const current = await readSetting(bucket, '', 'encryption');
  /** @param {string} selector */
  const kept = selector => [...(current?.querySelectorAll(selector) ?? [])].map(sourceOf);
  /** @param {string[]} parts */
  const write = parts =>
    writeSetting(bucket, '', 'encryption', tag('ServerSideEncryptionConfiguration', [tag('Rule', parts)]));

  if (algorithm !== 'off') {
    const byDefault = [tag('SSEAlgorithm', algorithm), tag('KMSMasterKeyID', key?.trim() || undefined)];
    await write([
      tag('ApplyServerSideEncryptionByDefault', byDefault),
      ...kept('BucketKeyEnabled, BlockedEncryptionTypes'),
    ]);
    return;
  }

  // S3 switches encryption off only by deleting the whole document, so a block of SSE-C must be stored again.
  if (kept('SSEAlgorithm').length === 0) return;
  await writeSetting(bucket, '', 'encryption');
  const block = kept('BlockedEncryptionTypes');
  if (block.length === 0) return;
  await orUndo(
    () => write(block),
    () => write(kept('Rule > *')),
    'Encryption is off, and SSE-C is no longer blocked.',
  );
}
