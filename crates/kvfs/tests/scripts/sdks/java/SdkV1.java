package sdks;

import static sdks.Checks.*;

import com.amazonaws.HttpMethod;
import com.amazonaws.client.builder.AwsClientBuilder.EndpointConfiguration;
import com.amazonaws.services.s3.AmazonS3;
import com.amazonaws.services.s3.AmazonS3ClientBuilder;
import com.amazonaws.services.s3.model.*;
import com.amazonaws.services.s3.transfer.TransferManager;
import com.amazonaws.services.s3.transfer.TransferManagerBuilder;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Date;
import java.util.List;
import java.util.Map;

/** Uses a bucket with the AWS SDK for Java v1, which depends on how AWS spells its headers. */
final class SdkV1 {
  public static void main(String[] arguments) {
    AmazonS3 s3 = AmazonS3ClientBuilder.standard()
        .withEndpointConfiguration(new EndpointConfiguration(System.getenv("AWS_ENDPOINT_URL"), "us-east-1"))
        .withPathStyleAccessEnabled(true)
        .build();

    check("v1 reads objects and ranges", () -> readsObjectsAndRanges(s3));
    check("v1 lists pages and deletes a batch", () -> listsAndDeletes(s3));
    check("v1 transfers a file in parts", () -> transfersInParts(s3));
    check("v1 presigns a download", () -> presigns(s3));
    check("v1 changes metadata with a copy in place", () -> changesMetadata(s3));
    check("v1 passes a download to an upload", () -> passesDownloadToUpload(s3));
    finish();
  }

  private static void readsObjectsAndRanges(AmazonS3 s3) throws IOException {
    for (int length : new int[] {0, 1, 300_000}) {
      put(s3, "v1/object", content(length));
      sameBytes(content(length), get(s3, "v1/object"));
      equal((long) length, s3.getObjectMetadata(BUCKET, "v1/object").getContentLength());
    }
    try (S3Object range = s3.getObject(new GetObjectRequest(BUCKET, "v1/object").withRange(10, 19))) {
      sameBytes(Arrays.copyOfRange(content(300_000), 10, 20), range.getObjectContent().readAllBytes());
      equal(300_000L, range.getObjectMetadata().getInstanceLength());
    }
    equal("NoSuchKey", thrown(AmazonS3Exception.class, () -> get(s3, "v1/absent")).getErrorCode());
  }

  private static void listsAndDeletes(AmazonS3 s3) {
    List<String> keys = List.of("v1/list/a b", "v1/list/a+b", "v1/list/c%20&d", "v1/list/\u00fc");
    keys.forEach(key -> put(s3, key, content(3)));
    equal(keys, list(s3, "v1/list/"));

    var batch = new DeleteObjectsRequest(BUCKET).withKeys(keys.toArray(String[]::new));
    equal(keys.size(), s3.deleteObjects(batch).getDeletedObjects().size());
    equal(List.of(), list(s3, "v1/list/"));
  }

  private static void transfersInParts(AmazonS3 s3) throws Exception {
    TransferManager transfers = TransferManagerBuilder.standard().withS3Client(s3).build();
    Path upload = Files.write(Path.of("v1-upload"), content(17 * MIB));
    String etag = transfers.upload(BUCKET, "v1/large", upload.toFile()).waitForUploadResult().getETag();
    equal("4", etag.split("-")[1]);

    // The SDK downloads such an object by its part numbers.
    Path download = Path.of("v1-download");
    transfers.download(BUCKET, "v1/large", download.toFile()).waitForCompletion();
    sameBytes(content(17 * MIB), Files.readAllBytes(download));
  }

  private static void presigns(AmazonS3 s3) throws IOException {
    put(s3, "v1/shared file", content(100));
    Date inAnHour = new Date(System.currentTimeMillis() + 3_600_000);
    try (var body = s3.generatePresignedUrl(BUCKET, "v1/shared file", inAnHour, HttpMethod.GET).openStream()) {
      sameBytes(content(100), body.readAllBytes());
    }
  }

  // In this case and the next, the SDK sends back the headers that it has received. It leaves out
  // `Content-Length` only in that spelling.
  private static void changesMetadata(AmazonS3 s3) throws IOException {
    put(s3, "v1/changed", content(100));
    ObjectMetadata metadata = s3.getObjectMetadata(BUCKET, "v1/changed");
    metadata.addUserMetadata("state", "reviewed");
    s3.copyObject(new CopyObjectRequest(BUCKET, "v1/changed", BUCKET, "v1/changed").withNewObjectMetadata(metadata));

    ObjectMetadata changed = s3.getObjectMetadata(BUCKET, "v1/changed");
    equal(Map.of("origin", "camera", "state", "reviewed"), changed.getUserMetadata());
    equal("image/png", changed.getContentType());
    sameBytes(content(100), get(s3, "v1/changed"));
  }

  private static void passesDownloadToUpload(AmazonS3 s3) throws IOException {
    put(s3, "v1/source", content(200_000));
    try (S3Object source = s3.getObject(BUCKET, "v1/source")) {
      s3.putObject(BUCKET, "v1/passed", source.getObjectContent(), source.getObjectMetadata());
    }

    ObjectMetadata passed = s3.getObjectMetadata(BUCKET, "v1/passed");
    equal(Map.of("origin", "camera"), passed.getUserMetadata());
    equal("image/png", passed.getContentType());
    sameBytes(content(200_000), get(s3, "v1/passed"));
  }

  private static void put(AmazonS3 s3, String key, byte[] content) {
    ObjectMetadata metadata = new ObjectMetadata();
    metadata.setContentLength(content.length);
    metadata.setContentType("image/png");
    metadata.addUserMetadata("origin", "camera");
    s3.putObject(BUCKET, key, new ByteArrayInputStream(content), metadata);
  }

  private static byte[] get(AmazonS3 s3, String key) throws IOException {
    try (S3Object object = s3.getObject(BUCKET, key)) {
      return object.getObjectContent().readAllBytes();
    }
  }

  private static List<String> list(AmazonS3 s3, String prefix) {
    List<String> keys = new ArrayList<>();
    ObjectListing page = s3.listObjects(new ListObjectsRequest(BUCKET, prefix, null, null, 1));
    for (; !page.getObjectSummaries().isEmpty(); page = s3.listNextBatchOfObjects(page)) {
      page.getObjectSummaries().forEach(object -> keys.add(object.getKey()));
    }
    return keys;
  }
}
