// Giving and withdrawing access, and publishing. Each step has its own bucket and users.
import assert from 'node:assert/strict';
import { eventually, ROOT } from './store.mjs';

const PUBLIC = '[aria-label="Public access"]';
const HOLDERS = '[aria-label="Who has access"]';
const PLAN = 'dialog [aria-live]';

export async function access(context) {
  await context.store.start();
  await context.tab.signIn(ROOT);
  const all = { ...context, ...helpers(context) };
  await names(all);
  await folders(all);
  await blocks(all);
  await permissions(all);
  await failures(all);
}

function helpers({ tab, store, step }) {
  const send = (method, path, session) => store.send(method, path, { session });
  return {
    /** Runs a step, and closes the dialog that it leaves open if it fails. */
    step: (what, work) => step(what, () => work().finally(() => tab.key('Escape'))),
    /** Returns the status of a download, by default without a key. */
    status: async (path, session = null) => (await send('GET', path, session)).status,
    policyOf: async bucket => (await send('GET', `/${bucket}?policy`, store.session)).text,
    iam: parameters => store.ok('POST', '/', String(new URLSearchParams(parameters))),
    setBlock: (bucket, flag) =>
      store.ok(
        'PUT',
        `/${bucket}?publicAccessBlock`,
        `<PublicAccessBlockConfiguration><${flag}>true</${flag}></PublicAccessBlockConfiguration>`,
      ),
    publishByHand: (bucket, ...keys) => {
      const Resource = keys.map(key => `arn:aws:s3:::${bucket}/${key}`);
      const Statement = [{ Effect: 'Allow', Principal: '*', Action: 's3:GetObject', Resource }];
      return store.ok('PUT', `/${bucket}?policy`, JSON.stringify({ Version: '2012-10-17', Statement }));
    },
  };
}

async function names({ tab, store, step, status, policyOf }) {
  /** Gives a user access in the console, and returns the session of a new user with the same name. */
  async function replaceUser(bucket, name) {
    await store.bucket(bucket, { a: '1' });
    await store.user(name, '');
    await tab.open(`/buckets/${bucket}/?access`);
    await tab.dialog('Give access', { name, right: 'write' });
    await store.shell(`kvfs user remove ${name}`);
    const session = await store.signIn(await store.user(name, ''));
    await tab.open(`/buckets/${bucket}/?access`);
    assert.equal(await status(`/${bucket}/a`, session), 403);
    return session;
  }

  await step('blocking public access gives nothing to a new user with the name of a removed one', async () => {
    const session = await replaceUser('hr-files', 'sam');
    await tab.dialog('Block public access');
    assert.equal(await status('/hr-files/a', session), 403, 'the new user can read');
    await tab.dialog('Edit the policy');
    assert.equal(await status('/hr-files/a', session), 403, 'the new user can read');
  });

  await step('the statement of a removed user is listed, and can be removed or given again', async () => {
    const session = await replaceUser('reused', 'kim');
    await tab.shows(HOLDERS, /kim user Remove This user was removed/);
    await tab.inspect('removed-user');
    await tab.dialog('Give access', { name: 'kim', right: 'write' });
    assert.equal(await status('/reused/a', session), 200);

    await store.shell('kvfs user remove kim');
    await tab.open('/buckets/reused/?access');
    await tab.dialog('Remove kim');
    assert.match(await policyOf('reused'), /NoSuchBucketPolicy/);
  });

  await step('access is given to a user in any spelling, and can be removed', async () => {
    await store.bucket('spelled', { a: '1' });
    const session = await store.signIn(await store.user('c2', ''));
    await tab.open('/buckets/spelled/?access');
    await tab.press('Give access');
    await tab.fill({ name: 'C2' });
    await tab.press('Give access');
    await tab.shows('dialog', /^$/);
    assert.equal(await status('/spelled/a', session), 200);
    await tab.dialog('Remove c2');
    assert.equal(await status('/spelled/a', session), 403);
  });

  await step('access for an account that does not exist leaves no statement', async () => {
    await store.bucket('unshared');
    await tab.open('/buckets/unshared/?access');
    const refusal = await tab.dialog('Give access', { name: 'nobody', kind: 'account' }, { refusal: /./ });
    assert.match(await policyOf('unshared'), /NoSuchBucketPolicy/);
    assert.match(refusal, /no account nobody/);
  });
}

async function folders({ tab, store, step, status, publishByHand }) {
  const FILES = { 'pub/a': '1', 'img/a': '2', 'private/a': '3' };
  const statuses = bucket => Promise.all(Object.keys(FILES).map(key => status(`/${bucket}/${key}`)));

  await step('one folder is made public and private again', async () => {
    await store.bucket('www', FILES);
    await tab.open('/buckets/www/pub/');
    // The bar has a link with the same name as the tab.
    await tab.run(() => document.querySelector('.tabs [href$="?access"]').click());
    await tab.dialog('Make public');
    assert.deepEqual(await statuses('www'), [200, 403, 403]);
    assert.equal(tab.command, 'kvfs bucket access www --read public --folder pub/');

    await tab.open('/buckets/www/?access');
    await tab.press('Make public');
    await tab.fill({ folder: 'img' });
    await tab.shows(PLAN, /everybody read the folder img\/.*may read in img\/; read in pub\//);
    await tab.inspect('make-public');
    await tab.press('Make public');
    await tab.shows(PUBLIC, /img\/ read Make private pub\/ read Make private/);
    await tab.inspect('public-folders');
    await tab.dialog('Make private: pub/');
    assert.deepEqual(await statuses('www'), [403, 200, 403]);
    await store.shell(tab.command.replace('pub/', 'img/'));
    assert.deepEqual(await statuses('www'), [403, 403, 403]);
  });

  await step('the heading and the list mark exactly what is public', async () => {
    await store.bucket('marked', FILES);
    await publishByHand('marked', 'pub/*');
    for (const [folder, badges] of [
      ['private/', ''],
      ['pub/', 'public'],
      ['', 'partly public'],
    ]) {
      await tab.open(`/buckets/marked/${folder}`);
      assert.equal(await tab.text('.path .badges'), badges);
    }
    const rows = await tab.shows('.scroller tbody tr', /pub\/ public/);
    assert.equal(rows.match(/public/g).length, 1);
    await tab.dialog(['Select img/', 'Make public']);
    assert.deepEqual(await statuses('marked'), [200, 200, 403]);
  });

  await step('"Make private" also ends a statement of your own and the ACL of the bucket', async () => {
    await store.bucket('by-hand', FILES);
    await publishByHand('by-hand', 'pub/*', 'img/*');
    await store.ok('DELETE', '/by-hand?publicAccessBlock');
    await store.ok('PUT', '/by-hand?acl', '', { 'x-amz-acl': 'public-read' });
    await tab.open('/buckets/by-hand/?access');
    await tab.dialog('Make private');
    assert.deepEqual([await status('/by-hand'), ...(await statuses('by-hand'))], [403, 403, 403, 403]);

    await publishByHand('by-hand', '*');
    await tab.open('/buckets/by-hand/pub/?access');
    await tab.dialog('Make private', {}, { refusal: /would stay public, because statement 1/ });
  });

  await step('a file with a public ACL is named', async () => {
    await store.bucket('acls', FILES);
    await store.ok('DELETE', '/acls?publicAccessBlock');
    await store.ok('PUT', '/acls/img/a?acl', '', { 'x-amz-acl': 'public-read' });
    await tab.open('/buckets/acls/?access');
    assert.doesNotMatch(await tab.shows(PUBLIC, /everybody read 1 file\. img\/a/), /Private/);
    await tab.press('img/a');
    await tab.shows('.details', /it has a public ACL/);
  });
}

async function blocks({ tab, store, step, status, policyOf, setBlock, publishByHand }) {
  await step('blocking and unblocking say what is public afterwards', async () => {
    await store.bucket('blocked', { 'pub/a': '1' });
    await store.shell('kvfs bucket access blocked --read public --folder pub');
    await tab.open('/buckets/blocked/?access');
    await tab.press('Block public access');
    await tab.shows('dialog', /\(read in pub\/\), which unblocking does not bring back/);
    await tab.press('Block', 'Unblock');
    await tab.shows(PLAN, /Afterwards, the policy and the ACL of the bucket allow nothing/);
    await tab.press('Unblock');
    await tab.lacks('dialog form');
    assert.equal(await status('/blocked/pub/a'), 403);
  });

  await step('a partial block is shown, and a refused publication leaves no statement', async () => {
    await store.bucket('partial', { a: '1' });
    await tab.open('/buckets/partial/?access');
    await setBlock('partial', 'RestrictPublicBuckets');
    await tab.dialog('Make public', {}, { refusal: /./ });
    assert.match(await policyOf('partial'), /NoSuchBucketPolicy/);
    assert.doesNotMatch(await tab.shows(PUBLIC, /block overrides a public policy/), /Make public/);

    await publishByHand('partial', '*');
    await tab.open('/buckets/partial/?access');
    await tab.shows(PUBLIC, /Private.*Without the block, everybody could read\./);
    await tab.dialog('Make private');
    assert.match(await policyOf('partial'), /NoSuchBucketPolicy/);
  });
}

async function permissions({ tab, store, step, status, iam }) {
  await step('an action that was taken out of a permission does not come back', async () => {
    await store.bucket('inbox', { a: '1' });
    await store.bucket('other', { a: '1' });
    const session = await store.signIn(await store.user('eve', '--write inbox'));
    await tab.open('/access/users/eve');
    await tab.press('Edit kvfs-buckets');
    await tab.reach('policy');
    const policy = await tab.run('document.activeElement.value');
    await tab.fill({ policy: policy.replace('"s3:DeleteObject",', '') });
    await tab.press('Save');
    await tab.lacks('dialog form');

    await tab.dialog('Add a permission', { place: 'other' });
    assert.equal(await status('/other/a', session), 200);
    assert.equal((await store.send('DELETE', '/inbox/a', { session })).status, 403, 'the user can delete');
    await tab.shows('main', /inbox read and write \(edited/);
  });

  await step('a permission for a file gets a warning', async () => {
    await store.bucket('single', { 'top.txt': '1' });
    await iam({ Action: 'CreateUser', UserName: 'flo' });
    await tab.open('/access/users/flo');
    await tab.press('Add a permission');
    await tab.fill({ place: 'single/top.txt' });
    await tab.shows('dialog', /top\.txt is a file/);
    await tab.key('Escape');
    assert.match(await store.shell('kvfs user add flo --read single/top.txt 2>&1'), /top\.txt is a file/);
  });

  await step('a new user may read the tags of versions', async () => {
    await store.bucket('tagged', {}, { hasVersions: true });
    const { headers } = await store.send('PUT', '/tagged/a', { headers: { 'x-amz-tagging': 'k=v' } });
    const session = await store.signIn(await store.user('cat', '--write tagged'));
    assert.equal(await status(`/tagged/a?tagging&versionId=${headers['x-amz-version-id']}`, session), 200);
  });
}

async function failures({ tab, store, step, status, policyOf, iam, publishByHand }) {
  await step('a plan is skipped if the policy has changed, and shown again', async () => {
    await store.bucket('raced', { 'a/a': '1', 'b/a': '2' });
    await publishByHand('raced', 'a/*');
    await tab.open('/buckets/raced/?access');
    await tab.press('Make private');
    await tab.shows(PLAN, /Remove statement 1/);
    await store.shell('kvfs bucket access raced --read public --folder b');
    await tab.press('Make private');
    await tab.shows('dialog', /Remove the statement "kvfs-public".*nothing was saved/);
    assert.equal(await status('/raced/a/a'), 200);
    await tab.press('Make private');
    await eventually(async () => assert.equal(await status('/raced/b/a'), 403));

    const headers = { 'x-kvfs-old-policy-sha256': '0'.repeat(64) };
    assert.equal((await store.send('DELETE', '/raced?policy', { headers })).status, 409);
  });

  await step('a step that is refused takes the earlier ones back', async () => {
    await store.bucket('undone', { a: '1' });
    await store.shell('kvfs bucket access undone --read public');
    const before = await policyOf('undone');
    const key = await store.user('pat', '');
    const Statement = { Effect: 'Allow', Action: 's3:*BucketPolicy', Resource: 'arn:aws:s3:::undone' };
    const PolicyDocument = JSON.stringify({ Statement });
    await iam({ Action: 'PutUserPolicy', UserName: 'pat', PolicyName: 'own', PolicyDocument });

    const session = await store.signIn(key);
    const send = request =>
      store.send('PUT', '/undone?kvfs-plan&name=bucket-access', { session, body: JSON.stringify(request) });
    const change = { block: true };
    const { fingerprint, changes, result } = JSON.parse((await send({ change })).text);
    assert.equal(changes.length, 2);
    assert.deepEqual([result.block, result.is_blocked, result.can_publish], [null, null, null]);
    assert.equal((await send({ change, apply: fingerprint })).status, 403);
    assert.equal(await policyOf('undone'), before);
    assert.match(await store.shell('kvfs trace'), /DeleteBucketPolicy.*undone/);
  });

  await step('a permission that a Deny limits gets a warning', async () => {
    await store.bucket('limited');
    await store.user('lia', '--read limited/own/');
    const Statement = { Effect: 'Deny', Principal: '*', Action: 's3:GetObject', Resource: 'arn:aws:s3:::limited/hr/*' };
    await store.ok('PUT', '/limited?policy', JSON.stringify({ Statement }));
    assert.match(await store.shell('kvfs bucket access limited --read lia 2>&1'), /a Deny can keep user\/lia from/);
  });

  await step('a plan tells nothing that its steps would refuse, and the trace names those steps', async () => {
    await store.bucket('guarded', { 'hr/pay.txt': '1' });
    const session = await store.signIn(await store.user('ida', '--read guarded/own/'));
    const Statement = { Effect: 'Allow', Action: ['s3:GetBucketPolicy', 'iam:GetUserPolicy'], Resource: '*' };
    const PolicyDocument = JSON.stringify({ Statement });
    await iam({ Action: 'PutUserPolicy', UserName: 'ida', PolicyName: 'own', PolicyDocument });
    const plan = (bucket, name, change) =>
      store.send('PUT', `/${bucket}?kvfs-plan&name=${name}`, { session, body: JSON.stringify({ change }) });

    assert.equal((await plan('guarded', 'bucket-access', { read: [{ kind: 'user', name: 'absent' }] })).status, 403);
    assert.match(await store.shell('kvfs trace --status 403'), /PutBucketPolicy.*guarded/);
    const forFile = await plan('', 'permissions', {
      kind: 'User',
      name: 'ida',
      grant: { 'guarded/hr/pay.txt': 'read' },
    });
    assert.deepEqual(JSON.parse(forFile.text).warnings, []);
  });
}
