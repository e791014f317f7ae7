// A target shows its address and its state, and can be corrected and removed.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { eventually } from './store.mjs';

const ADD = 'Add a webhook or broker';

/** An address in the namespace of the test at which nothing listens. */
const CLOSED = 'http://127.0.0.1:9/';

export async function targets({ tab, store, step }) {
  /** The `Authorization` headers of the events that have arrived at `/good`. All other paths respond with 404. */
  const arrived = [];
  const receiver = createServer((request, response) => {
    if (request.url === '/good') arrived.push(request.headers.authorization);
    response.writeHead(request.url === '/good' ? 200 : 404).end();
  });
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${receiver.address().port}`;

  const stored = async name => (await store.admin('GET', 'targets')).find(it => it.name === name);
  async function settingsOf(bucket) {
    await store.bucket(bucket, {}, { hasVersions: true });
    await tab.open(`/buckets/${bucket}/?settings`);
  }

  await step('a target that refuses the connection is reported, and can be removed', async () => {
    await settingsOf('closed');
    await tab.dialog(ADD, { target: 'closed', url: CLOSED }, { result: /test has failed.*Cannot connect to 127/ });
    await tab.dialog('Remove the target closed');
    assert.equal(await stored('closed'), undefined);
    await tab.shows('[aria-label="Event notifications"]', /no target with this name/);
  });

  await step('a broken webhook shows its address and its error, and is corrected', async () => {
    await settingsOf('photos');
    await tab.dialog(ADD, { target: 'thumbs', url: `${url}/wrong`, token: 'abc' });
    await store.write('photos', { a: '1' });
    await eventually(async () => {
      await tab.open('/buckets/photos/?settings');
      assert.match(await tab.text('[aria-label="Event notifications"]'), /\/wrong.*Behind by 1 change.*404/);
    });
    await tab.run(() => document.querySelector('[aria-label="Event notifications"]').scrollIntoView());
    await tab.inspect('targets');

    const before = { ...(await stored('thumbs')), accounts: ['admin', 'other'] };
    await store.admin('POST', 'targets', { target: before, token: 'abc' });
    await tab.dialog('Change the target thumbs', { url: `${url}/good` }, { refusal: /enter it again/ });
    assert.deepEqual(await stored('thumbs'), before);
    await tab.dialog('Change the target thumbs', { url: `${url}/good`, token: 'abc' });
    assert.deepEqual(await stored('thumbs'), { ...before, url: `${url}/good` });
    await eventually(() => assert.equal(arrived[0], 'Bearer abc'));
    await eventually(async () => {
      await tab.open('/buckets/photos/?settings');
      assert.match(await tab.text('[aria-label="Event notifications"]'), /\/good.*No event waits\. Remove/);
    });
  });

  await step('an event rule keeps the others, and cannot be added twice', async () => {
    await store.admin('POST', 'targets', { target: { name: 'once', url, accounts: ['admin'] } });
    await settingsOf('events');
    // Its id is the one that the second rule of a bucket gets by default.
    const other =
      '<QueueConfiguration><Id>once-2</Id><Queue>arn:minio:sqs::once:webhook</Queue>' +
      '<Event>s3:ObjectTagging:*</Event></QueueConfiguration>';
    await store.ok('PUT', '/events?notification', `<NotificationConfiguration>${other}</NotificationConfiguration>`);
    await tab.dialog(ADD, { target: 'once' });
    const before = await store.ok('GET', '/events?notification');
    assert(before.includes(other), before);
    await tab.dialog(ADD, { target: 'once' }, { refusal: /already sends/ });
    assert.equal(await store.ok('GET', '/events?notification'), before);
  });

  await step('a refused rule leaves no target behind', async () => {
    await settingsOf('refused');
    await tab.dialog(ADD, { target: 'orphan', url, prefix: 'x'.repeat(1025) }, { refusal: /at most 1024 bytes/ });
    assert.equal(await stored('orphan'), undefined);
  });

  await step('another site keeps its bandwidth and its rules when it is changed', async () => {
    const site = { name: 'site-b', url: `s3+${CLOSED}copy`, accounts: ['admin'], bandwidth: 1 << 20 };
    await store.admin('POST', 'targets', { target: site, token: 'id:first' });
    await settingsOf('source');
    await store.ok(
      'PUT',
      '/source?replication',
      `<ReplicationConfiguration><Rule><ID>own</ID><Priority>5</Priority><Status>Disabled</Status>
      <Filter><Prefix>a/</Prefix></Filter><DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication>
      <Destination><Bucket>arn:kvfs:s3:::site-b</Bucket></Destination></Rule></ReplicationConfiguration>`,
    );
    const [rule] = /<Rule>.*<\/Rule>/.exec(await store.ok('GET', '/source?replication'));
    await tab.dialog('Add a site', { target: 'site-b', prefix: 'b/' });
    assert((await store.ok('GET', '/source?replication')).includes(rule));
    await tab.shows('[aria-label=Replication]', /s3\+http:\/\/127\.0\.0\.1:9\/copy/);

    const moved = 's3+http://127.0.0.1:10/copy';
    await tab.dialog('Change the target site-b', { url: moved, token: 'id:second' }, { result: /test has failed/ });
    await tab.dialog('Remove the target site-b', {}, { refusal: /source is replicated to this target/ });
    assert.deepEqual(await stored('site-b'), { ...site, url: moved });
  });

  receiver.close();
}
