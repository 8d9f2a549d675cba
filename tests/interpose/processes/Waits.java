import java.net.ServerSocket;
import java.util.concurrent.locks.LockSupport;

/** Leaves threads waiting in interpreted, compiled and inlined frames, and prints their stacks. */
public class Waits {
    static void inlined(boolean waits) {
        if (waits) LockSupport.park();
    }

    static void compiled(boolean waits) {
        inlined(waits);
    }

    static void accept() {
        try {
            new ServerSocket(7000).accept();
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }

    static class Initialized {
        static {
            compiled(true); // The JVM itself calls this.
        }
    }

    public static void main(String[] words) throws Exception {
        for (int round = 0; round < 100_000; round++) compiled(false);
        Runnable[] tasks = {() -> compiled(true), Waits::accept, () -> new Initialized()};
        for (Runnable task : tasks) new Thread(task).start();
        Thread.sleep(1000);
        var stacks = Thread.getAllStackTraces();
        stacks.remove(Thread.currentThread());
        for (var stack : stacks.values()) {
            var line = new StringBuilder("stack");
            for (var frame : stack)
                if (frame.getLineNumber() > 0)
                    line.append(' ').append(frame.getFileName()).append(':').append(frame.getLineNumber());
            System.out.println(line);
        }
        System.out.println("done");
        LockSupport.park();
    }
}
