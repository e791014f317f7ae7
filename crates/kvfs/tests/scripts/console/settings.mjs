// Saving a setting changes only what the reader has changed, and a failed step leaves nothing behind.
//
// Each step makes its settings through S3 or the admin API, and compares what is stored afterwards.
import assert from 'node:assert/strict';
import { signing } from './signing-in.mjs';
import { ROOT } from './store.mjs';
import { targets } from './targets.mjs';

const MINIMUM = 'x-amz-transition-default-minimum-object-size';
const BLOCK = '<BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes>';

export async function settings({ tab, store, step: run }) {
  await store.start();
  await tab.signIn(ROOT);

  /** Runs a step without the dialog and the failures that an earlier one may have left. */
  const step = (what, work) =>
    run(what, async () => {
      await tab.send('Network.setBlockedURLs', { urls: [] });
      await tab.key('Escape');
      await work();
    });
  await tab.send('Network.enable');

  await edits({ tab, store, step });
  await failures({ tab, store, step });
  await targets({ tab, store, step });
  await signing({ tab, store, step });
}

async function edits({ tab, store, step }) {
  /** Creates a bucket with one setting, and opens a tab of it. Returns a function that reads the setting. */
  async function given(bucket, name, document, { headers, page = 'settings' } = {}) {
    await store.bucket(bucket, {}, { hasVersions: true });
    await store.ok('PUT', `/${bucket}?${name}`, document, headers);
    await tab.open(`/buckets/${bucket}/?${page}`);
    return () => store.ok('GET', `/${bucket}?${name}`);
  }

  await step('encryption keeps SSE-KMS, the bucket key and the block of SSE-C', async () => {
    const read = await given(
      'secret',
      'encryption',
      `<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>
      </ApplyServerSideEncryptionByDefault><BucketKeyEnabled>true</BucketKeyEnabled>${BLOCK}</Rule>
      </ServerSideEncryptionConfiguration>`,
    );
    const before = await read();
    await tab.dialog('Change the encryption');
    assert.equal(await read(), before);

    await tab.dialog('Change the encryption', { key: 'default' });
    assert.equal(await read(), before.replace('</SSEAlgorithm>', '$&<KMSMasterKeyID>default</KMSMasterKeyID>'));
    await tab.open('/buckets/secret/?settings');
    await tab.dialog('Change the encryption', { algorithm: 'AES256' });
    assert.equal(await read(), before.replace('aws:kms', 'AES256'));
    await tab.open('/buckets/secret/?settings');
    await tab.dialog('Change the encryption', { algorithm: 'off' });
    assert.match(await read(), new RegExp(`<Rule>${BLOCK}</Rule>`));
  });

  await step('lifecycle keeps the minimum size of transitions, and a rule without days', async () => {
    const read = await given(
      'aging',
      'lifecycle',
      `<LifecycleConfiguration><Rule><ID>few</ID><Filter><Prefix>a/</Prefix></Filter><Status>Enabled</Status>
      <NoncurrentVersionExpiration><NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration>
      </Rule></LifecycleConfiguration>`,
      { headers: { [MINIMUM]: 'varies_by_storage_class' } },
    );
    const minimum = async () => (await store.send('GET', '/aging?lifecycle')).headers[MINIMUM];
    await tab.dialog('Add a rule', { id: 'logs', days: '9' });
    assert.equal(await minimum(), 'varies_by_storage_class');

    const before = await read();
    await tab.shows('.rules', /logs/);
    await tab.dialog('Edit the rule few', { isEnabled: false });
    assert.equal(await read(), before.replace('Enabled', 'Disabled'));
    assert.equal(await minimum(), 'varies_by_storage_class');
  });

  await step('object lock keeps its years', async () => {
    const read = await given(
      'vault',
      'object-lock',
      `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>
      <Mode>GOVERNANCE</Mode><Years>7</Years></DefaultRetention></Rule></ObjectLockConfiguration>`,
    );
    const before = await read();
    await tab.dialog('Change the object lock');
    assert.equal(await read(), before);
    await tab.dialog('Change the object lock', { mode: 'COMPLIANCE' });
    assert.equal(await read(), before.replace('GOVERNANCE', 'COMPLIANCE'));
  });

  await step('a retention keeps its mode, and a tag keeps the others', async () => {
    await store.ok('PUT', '/held', '', { 'x-amz-bucket-object-lock-enabled': 'true' });
    await store.ok('PUT', '/held/a', 'one', { 'x-amz-tagging': 'team=a%20b' });
    const until = `<RetainUntilDate>${new Date(Date.now() + 86400_000).toISOString()}</RetainUntilDate>`;
    await store.ok('PUT', '/held/a?retention', `<Retention><Mode>COMPLIANCE</Mode>${until}</Retention>`);
    await tab.open('/buckets/held/a');
    await tab.dialog('Set a tag', { name: 'state', value: 'draft' });
    assert.match(await store.ok('GET', '/held/a?tagging'), /state.*draft.*team.*a b/);
    await tab.dialog('Set a retention', { days: '999999999' }, { refusal: /at most 36,500 days/ });
    await tab.dialog('Set a retention', { days: '30' });
    const retention = await store.ok('GET', '/held/a?retention');
    assert(retention.includes('COMPLIANCE') && !retention.includes(until), retention);
  });

  await step('a website keeps its redirects, and a document that was changed meanwhile', async () => {
    const site = error => `<WebsiteConfiguration><IndexDocument><Suffix>start.html</Suffix></IndexDocument>
      <ErrorDocument><Key>${error}</Key></ErrorDocument><RoutingRules><RoutingRule>
      <Condition><KeyPrefixEquals>old/</KeyPrefixEquals></Condition>
      <Redirect><ReplaceKeyPrefixWith>new/</ReplaceKeyPrefixWith></Redirect></RoutingRule></RoutingRules>
      </WebsiteConfiguration>`;
    const read = await given('site', 'website', site('first.html'));
    await store.ok('PUT', '/site?website', site('second.html'));
    const before = await read();
    await tab.dialog('Change the website', { index: 'home.html' });
    assert.equal(await read(), before.replace('start.html', 'home.html'));
  });

  await step('CORS keeps other rules, and gets no rule twice', async () => {
    const read = await given(
      'origins',
      'cors',
      `<CORSConfiguration><CORSRule><ID>own</ID><AllowedOrigin>https://a.example.org</AllowedOrigin>
      <AllowedMethod>PUT</AllowedMethod><MaxAgeSeconds>60</MaxAgeSeconds></CORSRule></CORSConfiguration>`,
      { page: 'access' },
    );
    const before = await read();
    const origin = 'https://b.example.org';
    await tab.dialog('Allow a site', { origin });
    await tab.shows('.rules', /b\.example/);
    await tab.dialog('Allow a site', { origin }, { refusal: /already has this rule/ });
    await tab.dialog(`Remove ${origin}`);
    assert.equal(await read(), before);
  });

  await step('a quota reopens as it was entered, and keeps a limit that was changed meanwhile', async () => {
    await store.bucket('limited');
    await store.admin('PUT', 'bucket/quota?bucket=limited', { bytes: 500e9 });
    await tab.open('/buckets/limited/?settings');
    await store.admin('PUT', 'bucket/quota?bucket=limited', { bytes: 600e9 });
    await tab.dialog('Change the quota', { objects: '7' });
    assert.match(tab.command, /--size 500GB /);
    assert.deepEqual((await store.admin('GET', 'bucket/summary?bucket=limited')).quota, { bytes: 600e9, objects: 7 });
  });

  await step('a history keeps its limits, and the redundancy its copies', async () => {
    await store.bucket('past');
    const limits = { max_changes: 5000, max_bytes: 1 << 30 };
    await store.admin('POST', 'bucket/history?bucket=past', { action: 'keep', seconds: 5400, ...limits });
    await tab.open('/buckets/past/?settings');
    await tab.dialog('Change the history', { keep: '2d' });
    const { keep_seconds, max_changes, max_bytes } = await store.admin('GET', 'bucket/history?bucket=past');
    assert.deepEqual({ keep_seconds, max_changes, max_bytes }, { keep_seconds: 172800, ...limits });

    await tab.shows('[aria-label=History]', /for 2 days/);
    await store.admin('PUT', 'bucket/policy?bucket=past', { copies: 1 });
    await tab.dialog('Change the redundancy', { write: '1' });
    assert.deepEqual(await store.admin('GET', 'bucket/policy?bucket=past'), { copies: 1, write_quorum: 1 });
  });

  await step('going back closes a dialog', async () => {
    for (const bucket of ['left', 'right']) {
      await store.bucket(bucket);
      await tab.open(`/buckets/${bucket}/?settings`);
    }
    await tab.press('Change the quota');
    await tab.shows('dialog h2', /Quota of right/);
    await tab.run('history.back()');
    await tab.shows('main h1', /left/);
    await tab.lacks('dialog[open]');
  });
}

async function failures({ tab, store, step }) {
  await step('a refused object lock leaves versioning off', async () => {
    await store.bucket('plain');
    await tab.open('/buckets/plain/?settings');
    await tab.dialog('Change the object lock', { days: '9999999' }, { refusal: /retention period is invalid/ });
    assert.doesNotMatch(await store.ok('GET', '/plain?versioning'), /Enabled/);
    await tab.dialog('Change the object lock', { days: '2', unit: 'Years' });
    assert.match(await store.ok('GET', '/plain?object-lock'), /<Years>2</);
  });

  await step('a bucket whose setting fails is removed again', async () => {
    await tab.open('/buckets');
    await tab.send('Network.setBlockedURLs', { urls: ['*/bucket/history*'] });
    await tab.dialog('Create a bucket', { name: 'half' }, { refusal: /does not respond/ });
    assert.equal((await store.send('HEAD', '/half')).status, 404);
  });
}
