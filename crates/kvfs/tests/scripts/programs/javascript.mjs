// minio-js and the AWS SDK for JavaScript, with their default settings.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { createRequire } from 'node:module';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';

const require = createRequire(`${process.cwd()}/`);
const minio = require('minio');
const sdk = require('@aws-sdk/client-s3');
const { Upload } = require('@aws-sdk/lib-storage');
const { getSignedUrl } = require('@aws-sdk/s3-request-presigner');

const endpoint = new URL(process.env.AWS_ENDPOINT_URL);
const client = new minio.Client({
  endPoint: endpoint.hostname,
  port: Number(endpoint.port),
  useSSL: false,
  accessKey: process.env.AWS_ACCESS_KEY_ID,
  secretKey: process.env.AWS_SECRET_ACCESS_KEY,
});
await client.makeBucket('films');
await client.setBucketVersioning('films', { Status: 'Enabled' });

// A stream of unknown length is sent in parts.
const written = new Map();
for (let nth = 0; nth < 20; nth++) {
  const body = randomBytes(50_000);
  const stored = await client.putObject('films', `film-${nth}`, Readable.from([body]));
  assert.match(stored.etag, /-1$/);
  written.set(`film-${nth}`, body);
}
for await (const found of client.listObjects('films', '', true, { IncludeVersion: true })) {
  const read = await client.getObject('films', found.name, { versionId: found.versionId });
  assert.deepEqual(await buffer(read), written.get(found.name));
  written.delete(found.name);
}
assert.equal(written.size, 0);
console.log('minio-js: 20 of 20 uploads in parts, each read back by its version id');

const s3 = new sdk.S3Client({});
await s3.send(new sdk.DeletePublicAccessBlockCommand({ Bucket: 'films' }));
const object = { Bucket: 'films', Key: 'new/a b+ü#1.mp4', ACL: 'public-read' };
const body = randomBytes(11 << 20);
const { Location } = await new Upload({ client: s3, params: { ...object, Body: body } }).done();
// The SDK decodes the URL, so only the plain command returns it as it was sent.
const begun = await s3.send(new sdk.CreateMultipartUploadCommand(object));
const upload = { Bucket: object.Bucket, Key: object.Key, UploadId: begun.UploadId };
const { ETag } = await s3.send(new sdk.UploadPartCommand({ ...upload, PartNumber: 1, Body: body }));
const parts = { MultipartUpload: { Parts: [{ PartNumber: 1, ETag }] } };
const completed = await s3.send(new sdk.CompleteMultipartUploadCommand({ ...upload, ...parts }));
assert.ok(Location.startsWith(endpoint.origin), Location);
assert.deepEqual(Buffer.from(await (await fetch(completed.Location)).arrayBuffer()), body);

const put = new sdk.PutObjectCommand({ ...object, ContentType: 'text/plain', Metadata: { a: 'b' } });
const sent = await fetch(await getSignedUrl(s3, put), { method: 'PUT', body: 'signed' });
assert.equal(sent.status, 200, await sent.text());
const opened = await fetch(completed.Location);
assert.deepEqual([await opened.text(), opened.headers.get('x-amz-meta-a')], ['signed', 'b']);
console.log('AWS SDK: the Location opens, and a presigned put works');
