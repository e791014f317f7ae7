package sdks;

import static sdks.Checks.*;

import java.nio.ByteBuffer;
import java.util.Base64;
import java.util.function.Consumer;
import java.util.zip.CRC32;
import java.util.zip.CRC32C;
import java.util.zip.Checksum;
import software.amazon.awssdk.core.ResponseBytes;
import software.amazon.awssdk.core.async.AsyncRequestBody;
import software.amazon.awssdk.core.async.AsyncResponseTransformer;
import software.amazon.awssdk.services.s3.S3AsyncClient;
import software.amazon.awssdk.services.s3.model.*;

/** Uses a bucket with the client of the AWS SDK for Java v2 that is based on the Common Runtime. */
final class SdkV2Crt {
  /** The client uploads this in three parts. */
  private static final byte[] LARGE = content(21 * MIB);

  public static void main(String[] arguments) {
    S3AsyncClient s3 = S3AsyncClient.crtBuilder().forcePathStyle(true).build();

    check("CRT transfers empty, small and large objects", () -> transfers(s3));
    check("CRT copies a large object in parts", () -> copies(s3));
    check("CRT uploads parts with a known checksum", () -> uploadsWithKnownChecksum(s3));
    check("CRT cannot store an object with a wrong checksum", () -> refusesWrongChecksum(s3));
    finish();
  }

  private static void transfers(S3AsyncClient s3) {
    for (byte[] content : new byte[][] {content(0), content(100), LARGE}) {
      put(s3, content, put -> put.key("crt/object"));
      sameBytes(content, get(s3, "crt/object").asByteArray());
    }
  }

  private static void copies(S3AsyncClient s3) {
    put(s3, LARGE, put -> put.key("crt/source"));
    var copy = CopyObjectRequest.builder().sourceBucket(BUCKET).sourceKey("crt/source");
    s3.copyObject(copy.destinationBucket(BUCKET).destinationKey("crt/copy").build()).join();
    sameBytes(LARGE, get(s3, "crt/copy").asByteArray());
  }

  // The Common Runtime announces such a checksum with the type `full_object`, in lower case.
  private static void uploadsWithKnownChecksum(S3AsyncClient s3) {
    String crc32 = base64(new CRC32(), LARGE);
    put(s3, LARGE, put -> put.key("crt/crc32").checksumCRC32(crc32));
    equal(crc32, head(s3, "crt/crc32").checksumCRC32());
    sameBytes(LARGE, get(s3, "crt/crc32").asByteArray());

    String crc32c = base64(new CRC32C(), LARGE);
    put(s3, LARGE, put -> put.key("crt/crc32c").checksumCRC32C(crc32c));
    equal(crc32c, head(s3, "crt/crc32c").checksumCRC32C());
  }

  private static void refusesWrongChecksum(S3AsyncClient s3) {
    String wrong = base64(new CRC32(), content(1));
    var error = thrown(S3Exception.class, () -> put(s3, LARGE, put -> put.key("crt/wrong").checksumCRC32(wrong)));
    equal("BadDigest", error.awsErrorDetails().errorCode());
    thrown(NoSuchKeyException.class, () -> head(s3, "crt/wrong"));
  }

  private static void put(S3AsyncClient s3, byte[] content, Consumer<PutObjectRequest.Builder> request) {
    s3.putObject(request.andThen(put -> put.bucket(BUCKET)), AsyncRequestBody.fromBytes(content)).join();
  }

  private static ResponseBytes<GetObjectResponse> get(S3AsyncClient s3, String key) {
    return s3.getObject(get -> get.bucket(BUCKET).key(key), AsyncResponseTransformer.toBytes()).join();
  }

  private static HeadObjectResponse head(S3AsyncClient s3, String key) {
    return s3.headObject(head -> head.bucket(BUCKET).key(key).checksumMode(ChecksumMode.ENABLED)).join();
  }

  private static String base64(Checksum checksum, byte[] content) {
    checksum.update(content);
    return Base64.getEncoder().encodeToString(ByteBuffer.allocate(4).putInt((int) checksum.getValue()).array());
  }
}
