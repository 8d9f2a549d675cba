import java.io.FileOutputStream;
import java.net.DatagramPacket;
import java.net.DatagramSocket;

/** A store that silently forgets its file when its owner has been away for two seconds. */
public class Store {
    static boolean hasFile = true;

    static void expire() throws Exception {
        hasFile = false;
        try (var journal = new FileOutputStream("journal")) {
            journal.write("expired".getBytes());
        }
    }

    public static void main(String[] arguments) throws Exception {
        var link = new DatagramSocket(7000);
        var packet = new DatagramPacket(new byte[1], 1);
        for (long heard = System.nanoTime(); ; heard = System.nanoTime()) {
            link.receive(packet);
            if (System.nanoTime() - heard > 2e9) expire();
            packet.setData(new byte[] {(byte) (hasFile ? 1 : 2)});
            link.send(packet);
        }
    }
}
