package sdks;

import static sdks.Checks.*;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import software.amazon.awssdk.core.sync.RequestBody;
import software.amazon.awssdk.services.s3.S3Client;
import software.amazon.awssdk.services.s3.model.*;

/** Uses a bucket with the synchronous client of the AWS SDK for Java v2. */
final class SdkV2 {
  public static void main(String[] arguments) {
    S3Client s3 = S3Client.builder().forcePathStyle(true).build();

    check("v2 reads objects and ranges", () -> readsObjectsAndRanges(s3));
    check("v2 lists pages and deletes a batch", () -> listsAndDeletes(s3));
    check("v2 writes conditionally", () -> writesConditionally(s3));
    check("v2 copies an object with its metadata and tags", () -> copies(s3));
    finish();
  }

  private static void readsObjectsAndRanges(S3Client s3) {
    for (int length : new int[] {0, 1, 300_000}) {
      var stored = s3.putObject(put -> put.bucket(BUCKET).key("v2/object"), RequestBody.fromBytes(content(length)));
      var read = s3.getObjectAsBytes(get -> get.bucket(BUCKET).key("v2/object").checksumMode(ChecksumMode.ENABLED));
      sameBytes(content(length), read.asByteArray());
      equal(stored.eTag(), read.response().eTag());
      equal(ChecksumType.FULL_OBJECT, read.response().checksumType());
    }
    var range = s3.getObjectAsBytes(get -> get.bucket(BUCKET).key("v2/object").range("bytes=-10"));
    sameBytes(Arrays.copyOfRange(content(300_000), 299_990, 300_000), range.asByteArray());
    thrown(NoSuchKeyException.class, () -> s3.headObject(head -> head.bucket(BUCKET).key("v2/absent")));
  }

  private static void listsAndDeletes(S3Client s3) {
    List<String> keys = List.of("v2/list/a b", "v2/list/a+b", "v2/list/c%20&d", "v2/list/\u00fc");
    keys.forEach(key -> s3.putObject(put -> put.bucket(BUCKET).key(key), RequestBody.empty()));
    equal(keys, list(s3, "v2/list/"));

    var batch = keys.stream().map(key -> ObjectIdentifier.builder().key(key).build()).toList();
    var deleted = s3.deleteObjects(request -> request.bucket(BUCKET).delete(delete -> delete.objects(batch)));
    equal(keys.size(), deleted.deleted().size());
    equal(List.of(), list(s3, "v2/list/"));
  }

  private static void writesConditionally(S3Client s3) {
    var create = PutObjectRequest.builder().bucket(BUCKET).key("v2/lock").ifNoneMatch("*").build();
    String etag = s3.putObject(create, RequestBody.fromString("first")).eTag();
    equal(412, thrown(S3Exception.class, () -> s3.putObject(create, RequestBody.empty())).statusCode());

    var replace = PutObjectRequest.builder().bucket(BUCKET).key("v2/lock").ifMatch(etag).build();
    s3.putObject(replace, RequestBody.fromString("second"));
    equal(412, thrown(S3Exception.class, () -> s3.putObject(replace, RequestBody.empty())).statusCode());
    equal("second", s3.getObjectAsBytes(get -> get.bucket(BUCKET).key("v2/lock")).asUtf8String());
  }

  private static void copies(S3Client s3) {
    Map<String, String> metadata = Map.of("origin", "camera");
    var source = PutObjectRequest.builder().bucket(BUCKET).key("v2/a b").metadata(metadata).tagging("year=2026");
    s3.putObject(source.build(), RequestBody.fromBytes(content(100)));
    s3.copyObject(
        copy -> copy.sourceBucket(BUCKET).sourceKey("v2/a b").destinationBucket(BUCKET).destinationKey("v2/copy"));

    var read = s3.getObjectAsBytes(get -> get.bucket(BUCKET).key("v2/copy"));
    sameBytes(content(100), read.asByteArray());
    equal(metadata, read.response().metadata());
    var tags = s3.getObjectTagging(get -> get.bucket(BUCKET).key("v2/copy")).tagSet();
    equal(List.of(Tag.builder().key("year").value("2026").build()), tags);
  }

  private static List<String> list(S3Client s3, String prefix) {
    var pages = s3.listObjectsV2Paginator(list -> list.bucket(BUCKET).prefix(prefix).maxKeys(1));
    return pages.contents().stream().map(S3Object::key).toList();
  }
}
