// Sessions, keys and users: nobody is locked out or left half removed, and a user is offered only what works.
import assert from 'node:assert/strict';
import { eventually, ROOT } from './store.mjs';

export async function signing({ tab, store, step }) {
  const iam = (Action, parameters, session) =>
    store.send('POST', '/', { body: String(new URLSearchParams({ Action, ...parameters })), session });
  async function putPolicy(UserName, Statement) {
    const PolicyDocument = JSON.stringify({ Version: '2012-10-17', Statement });
    const { status, text } = await iam('PutUserPolicy', { UserName, PolicyName: 'own', PolicyDocument });
    assert.equal(status, 200, text);
  }

  await step('the expiry of a key has a limit', async () => {
    await store.user('tim', '');
    await tab.open('/access/users/tim');
    await tab.dialog('Create a key', { days: '999999999' }, { refusal: /at most 36,500 days/ });
  });

  await step('long names fit on a phone', async () => {
    await tab.open('/access/users');
    await tab.press('Add a user');
    await tab.fill({ name: 'n'.repeat(64), write: `photos/${'f'.repeat(120)}/` });
    await tab.press('Add the user');
    await tab.shows('dialog', /SECRET/);
    await tab.shows('main', /f{120}/);
    await tab.inspect('long-names-key');
    await tab.key('Escape');
    await tab.inspect('long-names');
  });

  await step('a user is removed completely or not at all', async () => {
    const key = await store.user('boss', '--policy admin');
    const session = await store.signIn(key);
    const remove = UserName => iam('DeleteUser', { UserName, KvfsForce: 'true' }, session);
    assert.match((await remove('boss')).text, /cannot remove your own user/);

    const victim = await store.user('vic', '--policy admin --read photos');
    const Condition = { ArnEquals: { 'iam:PolicyARN': 'arn:aws:iam::aws:policy/IAMFullAccess' } };
    await putPolicy('boss', [{ Effect: 'Deny', Action: 'iam:DetachUserPolicy', Resource: '*', Condition }]);
    assert.match((await remove('vic')).text, /iam:DetachUserPolicy is denied/);
    await store.signIn(victim);

    // More keys than one change can remove.
    for (let nth = 0; nth < 130; nth += 1) await iam('CreateAccessKey', { UserName: 'vic' });
    await tab.open('/access/users/vic');
    await tab.run(async () => (await import('/ui/iam.js')).removeHolder({ kind: 'User', name: 'vic' }));
    assert.equal((await iam('GetUser', { UserName: 'vic' })).status, 404);
    assert(!(await store.admin('GET', 'keys/all')).keys.some(it => it.user === 'vic'));

    await tab.signIn(key);
    await tab.open('/access/users/boss');
    assert.doesNotMatch(await tab.shows('main', /signed in with this key/), /Remove boss|Disable/);
  });

  await step('a user whose key is refused is removed again', async () => {
    const key = await store.user('clerk', '--policy admin');
    await putPolicy('clerk', [{ Effect: 'Deny', Action: 'iam:CreateAccessKey', Resource: '*' }]);
    await tab.signIn(key);
    await tab.open('/access/users');
    await tab.dialog('Add a user', { name: 'keyless', read: 'photos' }, { refusal: /CreateAccessKey is denied/ });
    assert.equal((await iam('GetUser', { UserName: 'keyless' })).status, 404);
  });

  await step('a space after the id is ignored, and browsing adds no errors to the trace', async () => {
    await store.bucket('inbox');
    const key = await store.user('ann', '--write inbox');
    await tab.signIn(ROOT);
    const { cursor } = await store.admin('GET', 'trace');
    for (const page of ['access', 'settings']) await tab.open(`/buckets/inbox/?${page}`);
    await tab.signIn({ ...key, id: `${key.id} ` });
    const { requests } = await store.admin('GET', `trace?after=${encodeURIComponent(cursor)}`);
    assert(requests.length > 0);
    const errors = requests.filter(it => it.status >= 400).map(it => `${it.operation} ${it.status}`);
    assert.deepEqual(errors, []);
  });

  await step('a user is offered only the buckets that it can create', async () => {
    await store.bucket('first');
    await tab.signIn(await store.user('eve', '--write first --write second'));
    await tab.open('/buckets');
    await tab.press('Create a bucket');
    assert.doesNotMatch(await tab.shows('dialog', /these names: second\b/), /versions/);
    await tab.key('Escape');
    await tab.dialog('Create a bucket', { name: 'second' });
    await tab.shows('main h1', /second/);
    await tab.open('/buckets');
    assert.doesNotMatch(await tab.shows('main', /2 buckets/), /Create a bucket/);
  });

  await step('a disabled user is told so', async () => {
    const key = await store.user('dora', '--read photos');
    await tab.signIn(key);
    await store.shell('kvfs user disable dora');
    await eventually(async () => {
      await tab.open('/buckets');
      assert.match(await tab.text('main'), /session has ended/);
    });
    await tab.fill(key);
    await tab.key('Enter');
    await tab.shows('main [role=alert]', /The user dora is disabled/);
  });

  await step('a session cannot disable or remove its own key', async () => {
    await tab.signIn(ROOT);
    await tab.open('/access/keys');
    await tab.shows('main tr', /ROOTKEY.*signed in with this key\.$/m);
    for (const [method, more] of [
      ['PUT', '&enabled=false'],
      ['DELETE', ''],
    ]) {
      const { status, text } = await store.send(method, `/v1/admin/keys?id=${ROOT.id}${more}`);
      assert.equal(status, 409);
      assert.match(text, /lock yourself out/);
    }
    await store.signIn(ROOT);
  });
}
