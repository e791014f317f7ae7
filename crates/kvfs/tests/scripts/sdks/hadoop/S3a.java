package sdks;

import static sdks.Checks.*;

import java.io.IOException;
import java.net.URI;
import java.nio.file.AccessDeniedException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStreamBuilder;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.s3a.RemoteFileChangedException;
import software.amazon.awssdk.services.s3.model.S3Exception;

/**
 * Uses a bucket as a file system of Hadoop. The class path has the manual's properties in
 * `core-site.xml`, and those for a role in `role.xml`.
 */
final class S3a {
  /** A file of this length is uploaded and renamed in three parts. */
  private static final int LARGE = 12 * MIB;

  public static void main(String[] arguments) throws IOException {
    FileSystem files = open(Map.of("fs.s3a.multipart.size", "5M", "fs.s3a.multipart.threshold", "5M"));

    check("S3A writes, seeks and reads", () -> writesAndReads(files));
    check("S3A renames and deletes a directory", () -> renamesAndDeletes(files));
    check("S3A notices a file that changes while it is read", () -> detectsChanges(files));
    check("S3A lets only one of two writers create a file", () -> createsConditionally(files));
    check("S3A writes with checksums", S3a::writesWithChecksums);
    check("S3A assumes a role", S3a::assumesRole);
    check("S3A writes with the canned ACLs of AWS", S3a::writesWithCannedAcls);
    check("S3A names the action that a policy denies", () -> namesDeniedAction(files));
    finish();
  }

  private static void writesAndReads(FileSystem files) throws IOException {
    Path path = new Path("/data/year=2026/a b+c");
    for (int length : new int[] {0, 100, LARGE}) {
      write(files, path, content(length));
      equal((long) length, files.getFileStatus(path).getLen());
      sameBytes(content(length), read(files, path));
    }
    try (var input = files.open(path)) {
      for (int offset : new int[] {LARGE - 10, 5 * MIB - 5, 0}) {
        input.seek(offset);
        sameBytes(Arrays.copyOfRange(content(LARGE), offset, offset + 10), input.readNBytes(10));
      }
    }
  }

  private static void renamesAndDeletes(FileSystem files) throws IOException {
    write(files, new Path("/job/attempt/large"), content(LARGE));
    write(files, new Path("/job/attempt/nested/small"), content(100));
    files.mkdirs(new Path("/job/attempt/empty"));

    equal(true, files.rename(new Path("/job/attempt"), new Path("/job/output")));
    equal(List.of("output"), names(files, new Path("/job")));
    equal(List.of("empty", "large", "nested"), names(files, new Path("/job/output")));
    sameBytes(content(LARGE), read(files, new Path("/job/output/large")));
    sameBytes(content(100), read(files, new Path("/job/output/nested/small")));

    equal(true, files.delete(new Path("/job"), true));
    equal(false, files.exists(new Path("/job")));
  }

  private static void detectsChanges(FileSystem files) throws IOException {
    Path path = new Path("/changing");
    write(files, path, content(100));
    try (var input = files.open(path)) {
      write(files, path, content(101));
      equal(412, thrown(S3Exception.class, input::read).statusCode());
    }
  }

  private static void createsConditionally(FileSystem files) throws IOException {
    for (int length : new int[] {100, LARGE}) {
      Path path = new Path("/commits/" + length);
      FSDataOutputStreamBuilder<?, ?> builder = files.createFile(path);
      var loser = builder.must("fs.option.create.conditional.overwrite", true).build();
      loser.write(content(length));
      write(files, path, content(1));
      thrown(RemoteFileChangedException.class, loser::close);
      sameBytes(content(1), read(files, path));
    }
  }

  private static void writesWithChecksums() throws IOException {
    for (String algorithm : List.of("CRC32C", "SHA256")) {
      roundTrip(algorithm, LARGE, Map.of(
          "fs.s3a.create.checksum.algorithm", algorithm,
          "fs.s3a.checksum.validation", "true",
          "fs.s3a.multipart.size", "5M"));
    }
  }

  private static void assumesRole() throws IOException {
    Configuration settings = new Configuration();
    settings.addResource("role.xml");
    try (FileSystem files = FileSystem.newInstance(URI.create("s3a://" + BUCKET), settings)) {
      write(files, new Path("/jobs/result"), content(100));
      sameBytes(content(100), read(files, new Path("/jobs/result")));
      // The user may write here, but the role may not.
      thrown(AccessDeniedException.class, () -> write(files, new Path("/elsewhere"), content(100)));
    }
  }

  private static void writesWithCannedAcls() throws IOException {
    for (String acl : List.of("BucketOwnerFullControl", "LogDeliveryWrite", "AwsExecRead")) {
      roundTrip("acls/" + acl, 100, Map.of("fs.s3a.acl.default", acl));
    }
  }

  // The bucket's policy denies `s3:DeleteObjectVersion` in this folder, and a rename deletes too.
  private static void namesDeniedAction(FileSystem files) throws IOException {
    Path path = new Path("/kept/file");
    write(files, path, content(100));
    for (Step step : List.<Step>of(() -> files.delete(path, false), () -> files.rename(path, new Path("/moved")))) {
      String message = thrown(AccessDeniedException.class, step).getMessage();
      if (!message.contains("s3:DeleteObjectVersion")) {
        throw new AssertionError(message);
      }
    }
    sameBytes(content(100), read(files, path));
  }

  private static void roundTrip(String name, int length, Map<String, String> properties) throws IOException {
    try (FileSystem files = open(properties)) {
      write(files, new Path("/" + name), content(length));
      sameBytes(content(length), read(files, new Path("/" + name)));
    }
  }

  private static FileSystem open(Map<String, String> properties) throws IOException {
    Configuration settings = new Configuration();
    properties.forEach(settings::set);
    return FileSystem.newInstance(URI.create("s3a://" + BUCKET), settings);
  }

  private static void write(FileSystem files, Path path, byte[] content) throws IOException {
    try (var output = files.create(path)) {
      output.write(content);
    }
  }

  private static byte[] read(FileSystem files, Path path) throws IOException {
    try (var input = files.open(path)) {
      return input.readAllBytes();
    }
  }

  private static List<String> names(FileSystem files, Path directory) throws IOException {
    return Arrays.stream(files.listStatus(directory)).map(file -> file.getPath().getName()).sorted().toList();
  }
}
