package main

import (
	"bytes"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/feature/s3/manager"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

const mib = 1 << 20

func readsObjectsAndRanges(client *s3.Client) {
	key := aws.String("object")
	for _, length := range []int{0, 1, 300_000} {
		must(client.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key, Body: body(length)}))
		equal(content(length), read(client, s3.GetObjectInput{Key: key}))
	}
	equal(content(300_000)[10:20], read(client, s3.GetObjectInput{Key: key, Range: aws.String("bytes=10-19")}))

	create := &s3.PutObjectInput{Bucket: bucket, Key: key, Body: body(1), IfNoneMatch: aws.String("*")}
	equal("PreconditionFailed", refusal(client.PutObject(ctx, create)))
	equal("NoSuchKey", refusal(client.GetObject(ctx, &s3.GetObjectInput{Bucket: bucket, Key: aws.String("absent")})))
}

func listsAndDeletes(client *s3.Client) {
	keys := []string{"list/a b", "list/a+b", "list/c%20&d", "list/ü"}
	var batch types.Delete
	for _, key := range keys {
		must(client.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: &key, Body: body(3)}))
		batch.Objects = append(batch.Objects, types.ObjectIdentifier{Key: &key})
	}
	equal(keys, list(client, "list/"))

	deleted := must(client.DeleteObjects(ctx, &s3.DeleteObjectsInput{Bucket: bucket, Delete: &batch}))
	equal(len(keys), len(deleted.Deleted))
	equal(nil, list(client, "list/"))
}

func presigns(client *s3.Client) {
	key := aws.String("shared file")
	signed := must(s3.NewPresignClient(client).PresignPutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key}))
	response := must(client.Options().HTTPClient.Do(must(http.NewRequest(signed.Method, signed.URL, body(100)))))
	defer response.Body.Close()
	equal(http.StatusOK, response.StatusCode)
	equal(content(100), read(client, s3.GetObjectInput{Key: key}))
}

func transfersInParts(client *s3.Client) {
	key := aws.String("large")
	// The uploader cannot seek in this reader, just as in a pipe.
	stream := io.MultiReader(body(11 * mib))
	uploaded := must(manager.NewUploader(client).Upload(ctx, &s3.PutObjectInput{Bucket: bucket, Key: key, Body: stream}))
	equal(3, len(uploaded.CompletedParts))

	buffer := manager.NewWriteAtBuffer(nil)
	must(manager.NewDownloader(client).Download(ctx, buffer, &s3.GetObjectInput{Bucket: bucket, Key: key}))
	equal(content(11*mib), buffer.Bytes())
}

// A client that retries a slow completion sends it while the first one still runs.
func repeatsCompletions(client *s3.Client) {
	for round := range 40 {
		completion := uploadParts(client, fmt.Sprint("completed/", round), content(100))
		if round%2 == 1 {
			completion.IfNoneMatch = aws.String("*")
		}
		var outputs [5]*s3.CompleteMultipartUploadOutput
		var errs [5]error
		var running sync.WaitGroup
		for i := range outputs {
			running.Go(func() { outputs[i], errs[i] = client.CompleteMultipartUpload(ctx, completion) })
		}
		running.Wait()

		stored := must(client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: bucket, Key: completion.Key}))
		for i := range outputs {
			equal(*stored.ETag, *must(outputs[i], errs[i]).ETag)
		}
	}
}

func readsCompositeChecksum(client *s3.Client) {
	for _, parts := range [][][]byte{{content(100)}, {content(5 * mib), content(100)}} {
		var digests []byte
		for _, part := range parts {
			digest := sha256.Sum256(part)
			digests = append(digests, digest[:]...)
		}
		completed := must(client.CompleteMultipartUpload(ctx, uploadParts(client, "composite", parts...)))
		composite := fmt.Sprint(checksum(digests), "-", len(parts))
		equal(composite, aws.ToString(completed.ChecksumSHA256))

		// AWS leaves out the number of parts here. The reference lists this difference.
		attributes := must(client.GetObjectAttributes(ctx, &s3.GetObjectAttributesInput{
			Bucket: bucket, Key: completed.Key, ObjectAttributes: []types.ObjectAttributes{"Checksum"},
		}))
		equal(composite, aws.ToString(attributes.Checksum.ChecksumSHA256))
	}
}

func keepsChecksumInCopy(client *s3.Client) {
	parts := [][]byte{content(5 * mib), content(100)}
	key := "encrypted"
	for _, encryption := range []types.ServerSideEncryption{"AES256", "aws:kms"} {
		must(client.CompleteMultipartUpload(ctx, uploadParts(client, key, parts...)))
		must(client.CopyObject(ctx, &s3.CopyObjectInput{
			Bucket: bucket, Key: &key, CopySource: aws.String("app/" + key), ServerSideEncryption: encryption,
		}))
		copied := must(client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: bucket, Key: &key, ChecksumMode: "ENABLED"}))
		equal(checksum(bytes.Join(parts, nil)), aws.ToString(copied.ChecksumSHA256))
	}
}

func removesEncryption(client *s3.Client) {
	key, algorithm := aws.String("secret"), aws.String("AES256")
	digest := md5.Sum(content(32))
	secret := aws.String(base64.StdEncoding.EncodeToString(content(32)))
	secretMD5 := aws.String(base64.StdEncoding.EncodeToString(digest[:]))
	must(client.PutObject(ctx, &s3.PutObjectInput{
		Bucket: bucket, Key: key, Body: body(100),
		SSECustomerAlgorithm: algorithm, SSECustomerKey: secret, SSECustomerKeyMD5: secretMD5,
	}))
	equal("InvalidRequest", refusal(client.GetObject(ctx, &s3.GetObjectInput{Bucket: bucket, Key: key})))

	must(client.CopyObject(ctx, &s3.CopyObjectInput{
		Bucket: bucket, Key: key, CopySource: aws.String("app/secret"), CopySourceSSECustomerAlgorithm: algorithm,
		CopySourceSSECustomerKey: secret, CopySourceSSECustomerKeyMD5: secretMD5,
	}))
	equal(content(100), read(client, s3.GetObjectInput{Key: key}))
}

func keepsPolicyToOwner(client *s3.Client) {
	owner, partner := signedBy(client, "OWNER"), signedBy(client, "PARTNER")
	allow := func(principal string) *s3.PutBucketPolicyInput {
		policy := fmt.Sprintf(`{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": {"AWS": %q},
			"Action": "s3:*", "Resource": ["arn:aws:s3:::app", "arn:aws:s3:::app/*"]}]}`, principal)
		return &s3.PutBucketPolicyInput{Bucket: bucket, Policy: &policy}
	}
	must(owner.PutBucketPolicy(ctx, allow("arn:aws:iam::partner:root")))
	must(partner.PutObject(ctx, &s3.PutObjectInput{Bucket: bucket, Key: aws.String("delivery"), Body: body(1)}))

	equal("MethodNotAllowed", refusal(partner.PutBucketPolicy(ctx, allow("*"))))
	equal("MethodNotAllowed", refusal(partner.GetBucketPolicy(ctx, &s3.GetBucketPolicyInput{Bucket: bucket})))
	equal("MethodNotAllowed", refusal(partner.DeleteBucketPolicy(ctx, &s3.DeleteBucketPolicyInput{Bucket: bucket})))
	must(owner.DeleteBucketPolicy(ctx, &s3.DeleteBucketPolicyInput{Bucket: bucket}))
}

// uploadParts uploads parts with SHA-256 checksums, and returns the request for the completion.
func uploadParts(client *s3.Client, key string, parts ...[]byte) *s3.CompleteMultipartUploadInput {
	upload := must(client.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{
		Bucket: bucket, Key: &key, ChecksumAlgorithm: "SHA256",
	}))
	var uploaded types.CompletedMultipartUpload
	for i, part := range parts {
		number := aws.Int32(int32(i + 1))
		stored := must(client.UploadPart(ctx, &s3.UploadPartInput{
			Bucket: bucket, Key: &key, UploadId: upload.UploadId, PartNumber: number,
			Body: bytes.NewReader(part), ChecksumAlgorithm: "SHA256",
		}))
		uploaded.Parts = append(uploaded.Parts, types.CompletedPart{
			PartNumber: number, ETag: stored.ETag, ChecksumSHA256: stored.ChecksumSHA256,
		})
	}
	return &s3.CompleteMultipartUploadInput{Bucket: bucket, Key: &key, UploadId: upload.UploadId, MultipartUpload: &uploaded}
}

func read(client *s3.Client, input s3.GetObjectInput) []byte {
	input.Bucket = bucket
	object := must(client.GetObject(ctx, &input))
	defer object.Body.Close()
	return must(io.ReadAll(object.Body))
}

func list(client *s3.Client, prefix string) (keys []string) {
	pages := s3.NewListObjectsV2Paginator(client, &s3.ListObjectsV2Input{Bucket: bucket, Prefix: &prefix, MaxKeys: aws.Int32(1)})
	for pages.HasMorePages() {
		for _, object := range must(pages.NextPage(ctx)).Contents {
			keys = append(keys, *object.Key)
		}
	}
	return keys
}

// content returns random bytes that depend only on their number.
func content(length int) []byte {
	return must(io.ReadAll(io.LimitReader(rand.New(rand.NewSource(int64(length))), int64(length))))
}

func body(length int) *bytes.Reader {
	return bytes.NewReader(content(length))
}

func checksum(content []byte) string {
	digest := sha256.Sum256(content)
	return base64.StdEncoding.EncodeToString(digest[:])
}
