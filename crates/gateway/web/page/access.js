// The settings of a bucket: whether it keeps old versions, and who can read it.
import { html, nothing } from './view.js';
import { folder } from './folder.js';
import { ifAllowed } from './iam.js';
import { path, s3 } from './requests.js';
import { attempt } from './state.js';
import { count } from './text.js';

/** The name of the statement that lets everybody read. `kvfs bucket access` uses the same. */
const PUBLIC = 'kvfs-public';

let statements = [];

export async function load() {
  const versioning = await ifAllowed(s3('GET', path(folder.bucket), { parameters: { versioning: '' } }));
  folder.keepsVersions = versioning && versioning.responseXML.querySelector('Status')?.textContent === 'Enabled';
  statements = await ifAllowed(policy());
}

/** Returns the statements of the bucket's policy. */
async function policy() {
  try {
    const { responseText } = await s3('GET', path(folder.bucket), { parameters: { policy: '' } });
    return [JSON.parse(responseText).Statement].flat();
  } catch (error) {
    if (error.status === 404) return [];
    throw error;
  }
}

/** Starts or stops to keep old versions. Existing ones stay. */
export const setVersions = (bucket, isOn) => s3('PUT', path(bucket), {
  parameters: { versioning: '' },
  body: `<VersioningConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Status>${
    isOn ? 'Enabled' : 'Suspended'}</Status></VersioningConfiguration>`,
});

async function setPublic(isPublic) {
  const { bucket } = folder;
  const all = (await policy()).filter(({ Sid }) => Sid !== PUBLIC);
  if (isPublic) {
    const objects = [`arn:aws:s3:::${bucket}/*`];
    all.push({ Sid: PUBLIC, Effect: 'Allow', Principal: '*', Action: ['s3:GetObject'], Resource: objects });
  }
  const body = all.length ? JSON.stringify({ Version: '2012-10-17', Statement: all }) : undefined;
  await s3(body ? 'PUT' : 'DELETE', path(bucket), { parameters: { policy: '' }, body });
}

const button = (text, run) => html`<p><button class="quiet" ?disabled=${folder.isBusy}
  @click=${() => attempt(folder, () => run().then(load))}>${text}</button></p>`;

export function view() {
  const { bucket, keepsVersions } = folder;
  if (keepsVersions === undefined || !statements) return nothing;
  const isPublic = statements.some(({ Sid }) => Sid === PUBLIC);
  const others = statements.length - (isPublic ? 1 : 0);
  return html`<h2>This bucket</h2>
    <h3>Old versions</h3>
    <p>Deleted and replaced files ${keepsVersions ? 'can be restored' : 'are gone'}.</p>
    ${button(keepsVersions ? 'Stop keeping new ones' : 'Keep old versions', () => setVersions(bucket, !keepsVersions))}
    <h3>Readers</h3>
    <p>${isPublic ? 'Everybody who knows the name of a file can read it.' : others ? '' : 'No policy lets others read it.'}
      ${others ? `Its policy has ${count(others, 'other statement', 'other statements')}, which can let others in.` : ''}</p>
    ${button(isPublic ? 'Make private' : 'Let everybody read', () => setPublic(!isPublic))}`;
}
