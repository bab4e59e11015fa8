// Listens through the JDK's own HttpClient, line by line.

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

public class Events {
    private static final Pattern TIP = Pattern.compile("\"height\":(\\d+).*\"connected\":(\\d+)");
    private static final Map<String, String> fields = new HashMap<>();
    private static String last = "";

    private static void read(String line) {
        int colon = line.indexOf(": ");
        if (colon > 0) {
            fields.put(line.substring(0, colon), line.substring(colon + 2));
        } else if (line.isEmpty()) {
            String kind = fields.getOrDefault("event", "");
            Matcher tip = TIP.matcher(fields.getOrDefault("data", ""));
            if (kind.equals("tip") && tip.find()) {
                System.out.println("tip " + tip.group(1) + " " + tip.group(2));
            } else if (kind.equals("reset")) {
                System.out.println("reset");
            }
            last = fields.getOrDefault("id", last);
            fields.clear();
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        HttpClient client = HttpClient.newHttpClient();
        while (true) {
            HttpRequest.Builder request = HttpRequest.newBuilder(URI.create(arguments[0]));
            if (!last.isEmpty()) {
                request.header("Last-Event-ID", last);
            }
            fields.clear();
            try {
                HttpResponse<Stream<String>> response = client.send(request.build(), BodyHandlers.ofLines());
                System.out.println("open");
                response.body().forEach(Events::read);
            } catch (java.io.IOException | java.io.UncheckedIOException broken) {
                continue;
            }
        }
    }
}
