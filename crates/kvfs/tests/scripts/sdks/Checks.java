package sdks;

import java.util.Arrays;
import java.util.Objects;
import java.util.Random;

/** Runs the cases of a program. A failure does not stop the later cases, so one run shows all. */
final class Checks {
  /** The bucket of the manual's recipes. */
  static final String BUCKET = "app";

  static final int MIB = 1 << 20;

  interface Step {
    void run() throws Exception;
  }

  private static boolean hasFailed;

  static void check(String name, Step step) {
    try {
      step.run();
      System.out.println("ok: " + name);
    } catch (Exception | AssertionError error) {
      hasFailed = true;
      System.out.println("FAILED: " + name + ": " + error);
      error.printStackTrace();
    }
  }

  /** Ends the program, with the exit code 1 if a case has failed. */
  static void finish() {
    System.exit(hasFailed ? 1 : 0);
  }

  static void equal(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) {
      throw new AssertionError("expected " + expected + ", got " + actual);
    }
  }

  static void sameBytes(byte[] expected, byte[] actual) {
    int offset = Arrays.mismatch(expected, actual);
    if (offset >= 0) {
      throw new AssertionError("the contents differ at byte " + offset);
    }
  }

  /** Returns the exception of this type that a step throws, or that causes the one it throws. */
  static <T extends Exception> T thrown(Class<T> type, Step step) {
    try {
      step.run();
    } catch (Exception error) {
      for (Throwable cause = error; cause != null; cause = cause.getCause()) {
        if (type.isInstance(cause)) {
          return type.cast(cause);
        }
      }
      throw new AssertionError("expected " + type.getName() + ", got " + error, error);
    }
    throw new AssertionError("expected " + type.getName() + ", but the step succeeded");
  }

  /** Returns random bytes that depend only on their number. */
  static byte[] content(int length) {
    byte[] bytes = new byte[length];
    new Random(length).nextBytes(bytes);
    return bytes;
  }
}
