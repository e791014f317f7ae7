// The monthly tasks of an administrator: users, their keys and buckets, rules, and the free space.
import assert from 'node:assert/strict';
import { readFileSync, rmSync } from 'node:fs';
import { eventually, keyIn } from './store.mjs';

export async function administration({ tab, store, step }) {
  let key;
  await step('a new user gets a choice of buckets, a warning about a missing one, and its key as a file', async () => {
    await store.bucket('albums', { a: '1' });
    await tab.open('/access/users');
    await tab.press('Add a user');
    await tab.fill({ name: 'loki', write: 'album' });
    await tab.shows('dialog .places [role=status]', /^There is no bucket “album”[^“]*$/);
    await tab.reach('Choose a bucket to read');
    await tab.run(() =>
      Object.assign(document.activeElement, { value: 'albums' }).dispatchEvent(new Event('change', { bubbles: true })),
    );
    await tab.shows('dialog .same pre', /^kvfs user add loki --write album --read albums$/);
    await tab.inspect('add-a-user');
    await tab.press('Add the user');
    key = keyIn(await tab.shows('dialog', /SECRET/));
    await tab.press('Download these lines');
    const lines = await eventually(() => readFileSync('downloads/loki.env', 'utf8'));
    assert(lines.startsWith(`export AWS_ACCESS_KEY_ID=${key.id}\nexport AWS_SECRET_ACCESS_KEY=${key.secret}\n`));
    rmSync('downloads', { recursive: true });
    await tab.key('Escape');

    await tab.shows('main', /album read and write \(there is no such bucket, but this permission allows creating it\)/);
    await tab.press('Add a permission');
    await tab.fill({ place: 'absent/folder' });
    await tab.shows('dialog [role=status]', /no bucket “absent”/);
    assert.equal(await tab.count('dialog datalist [value=albums]'), 1);
    await tab.press('Save');
    await tab.shows('main', /absent\/folder\/ read \(there is no such bucket\)/);
  });

  await step('a user is disabled and enabled', async () => {
    let session = await store.signIn(key);
    const reads = status =>
      eventually(async () => assert.equal((await store.send('GET', '/albums/a', { session })).status, status));
    await tab.dialog('Disable loki');
    assert.equal(tab.command, 'kvfs user disable loki');
    await reads(401);
    assert.doesNotMatch(await tab.shows('main', /This user is disabled/), /minio|not in force/);
    await tab.inspect('disabled-user');
    assert.match(await store.shell('kvfs user info loki'), /disabled until/);
    await tab.open('/access/users');
    assert.doesNotMatch(await tab.shows('.holders tr', /^loki disabled reads absent/m), /minio/);

    await tab.open('/access/users/loki');
    await tab.dialog('Enable loki');
    await reads(401);
    await eventually(async () => {
      session = await store.signIn(key);
      assert.equal((await store.send('GET', '/albums/a', { session })).status, 200);
    });
    await tab.lacks('main .banner');
  });

  await step('a command of `aws` contains all rules', async () => {
    const rules = name => store.ok('GET', `/albums?${name}`);
    const tagged = `<Rule><ID>tagged</ID><Filter><And><Prefix>7</Prefix><Tag><Key>k</Key><Value>1</Value></Tag>
      <ObjectSizeGreaterThan>5</ObjectSizeGreaterThan></And></Filter><Status>Enabled</Status>
      <Expiration><Days>9</Days></Expiration></Rule>`;
    const origin = 'https://app.example.org';
    const reads = `<CORSRule><AllowedOrigin>${origin}</AllowedOrigin><AllowedMethod>PUT</AllowedMethod>
      <MaxAgeSeconds>60</MaxAgeSeconds></CORSRule>`;
    for (const [name, document, control, fields] of [
      [
        'lifecycle',
        `<LifecycleConfiguration>${tagged}</LifecycleConfiguration>`,
        'Add a rule',
        { id: 'old', oldDays: '30', oldKept: '3' },
      ],
      ['cors', `<CORSConfiguration>${reads}</CORSConfiguration>`, 'Allow a site', { origin }],
    ]) {
      await store.ok('PUT', `/albums?${name}`, document);
      await tab.open(`/buckets/albums/?${name === 'cors' ? 'access' : 'settings'}`);
      await tab.dialog(control, fields);
      const ofConsole = await rules(name);
      await store.ok('DELETE', `/albums?${name}`);
      await store.shell(tab.command);
      assert.equal(await rules(name), ofConsole);
    }
  });

  await step('a phone shows the free space', async () => {
    await tab.open('/servers');
    await tab.look(390);
    await tab.shows('main', /\d \w+ free/);
    await tab.inspect('servers');
  });
}
