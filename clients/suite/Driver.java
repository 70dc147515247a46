import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.HexFormat;

/** Makes the basic calls of cases.json with the class Quorate of docs/writing-a-client.md. */
final class Driver {
    private static Quorate db;

    public static void main(String[] args) throws Exception {
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.US_ASCII));
        for (String line; (line = in.readLine()) != null;) {
            try {
                System.out.println("ok " + call(line.split(" ")));
            } catch (Quorate.Failure e) {
                System.out.println("error " + e.code + (e.unknown ? " unknown" : " not-applied"));
            }
        }
    }

    private static String call(String[] words) throws Exception {
        switch (words[0]) {
            case "connect":
                var urls = Arrays.stream(words).skip(2).map(word -> new String(bytes(word), StandardCharsets.UTF_8));
                db = new Quorate(urls.toList(), null, Duration.ofMillis(Long.parseLong(words[1])));
                return "";
            case "get":
                var item = db.get(bytes(words[1]));
                return HexFormat.of().withPrefix("%").formatHex(item.value()) + " " + item.version();
            case "put":
                byte[] key = bytes(words[1]);
                byte[] value = bytes(words[2]);
                return "" + (words.length > 3 ? db.replace(key, value, Long.parseLong(words[3])) : db.put(key, value));
            case "add":
                return "" + db.add(bytes(words[1]), Long.parseLong(words[2]));
            default:
                throw new IllegalArgumentException("unknown call " + words[0]);
        }
    }

    private static byte[] bytes(String word) {
        return URLDecoder.decode(word, StandardCharsets.ISO_8859_1).getBytes(StandardCharsets.ISO_8859_1);
    }
}
