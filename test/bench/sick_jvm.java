// An HTTP service whose calls need CPU time, so that they get quicker as the JVM compiles them.
// The argument is its port. At SIGTERM it finishes its calls.
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.TreeMap;
import java.util.concurrent.Executors;
import java.util.regex.Pattern;

class Report {
    static final Pattern LINE = Pattern.compile("item (\\d+) costs ([\\d.]+)");

    static void answer(HttpExchange exchange) throws IOException {
        var totals = new TreeMap<String, Double>();
        for (int i = 0; i < 300; i++) {
            var line = LINE.matcher(String.format("item %d costs %.2f", i % 50, i * 1.37));
            if (line.matches())
                totals.merge(line.group(1), Double.parseDouble(line.group(2)), Double::sum);
        }
        byte[] body = totals.toString().getBytes();
        exchange.sendResponseHeaders(200, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    public static void main(String[] arguments) throws IOException {
        System.setProperty("sun.net.httpserver.nodelay", "true");
        var server = HttpServer.create(new InetSocketAddress(Integer.parseInt(arguments[0])), 128);
        server.createContext("/", Report::answer);
        server.setExecutor(Executors.newFixedThreadPool(2));
        Runtime.getRuntime().addShutdownHook(new Thread(() -> server.stop(1)));
        server.start();
    }
}
