// The defect: the latch is opened before the result is stored.
import java.util.concurrent.CountDownLatch;

public class Handoff {
    static volatile int result;

    public static void main(String[] arguments) throws Exception {
        CountDownLatch done = new CountDownLatch(1);
        new Thread() {
            public void run() {
                try { Thread.sleep(10); } catch (InterruptedException ignored) { }
                done.countDown();
                result = 42;
            }
        }.start();
        done.await();
        if (result != 42) throw new AssertionError("no result");
    }
}
