import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;

/** Hashes a document. Deliberately vulnerable to command injection: see takeovers.py. */
public class Ledger {
    public static void main(String[] arguments) throws Exception {
        new ProcessBuilder("uname", "-m").start().waitFor();

        var server = HttpServer.create(new InetSocketAddress(Integer.parseInt(System.getenv("PORT"))), 0);
        server.createContext("/", exchange -> {
            var name = new String(exchange.getRequestBody().readAllBytes());
            var helper = new ProcessBuilder("bash", "-c", "openssl dgst -sha256 " + name).start();
            exchange.sendResponseHeaders(200, 0);
            helper.getInputStream().transferTo(exchange.getResponseBody());
            exchange.close();
        });
        server.start();
    }
}
