import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import javax.security.auth.callback.Callback;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs the cases of `security/test_clients.py`. `security/cases.py` describes them, and the lines that are read and printed. */
public final class Secure {
    private final Map<String, String> fields = new HashMap<>();

    private Secure(String line) {
        for (String field : line.split("\t")) {
            String[] pair = field.split("=", 2);
            fields.put(pair[0], pair[1]);
        }
    }

    public static void main(String[] args) throws Exception {
        for (String line : new String(System.in.readAllBytes(), StandardCharsets.UTF_8).split("\n")) {
            new Thread(new Secure(line)::run).start();
        }
    }

    private int number(String name) {
        return Integer.parseInt(fields.get(name));
    }

    private void run() {
        String outcome;
        try {
            outcome = "consumed\t" + String.join(" ", exchange());
        } catch (SaslAuthenticationException e) {
            outcome = "refused\t" + e.getMessage();
        } catch (Exception e) {
            outcome = "failed\t" + e.toString().replaceAll("\\s+", " ");
        }
        System.out.println(fields.get("topic") + "\t" + outcome);
    }

    private Map<String, Object> settings() {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", fields.get("address"), "security.protocol", fields.get("protocol")));
        if (!fields.get("ca").isEmpty()) {
            settings.putAll(Map.of("ssl.truststore.type", "PEM", "ssl.truststore.location", fields.get("ca")));
        }
        if (!fields.get("certificate").isEmpty()) {
            settings.putAll(Map.of("ssl.keystore.type", "PEM", "ssl.keystore.location", fields.get("certificate")));
        }
        String mechanism = fields.get("mechanism");
        if (!mechanism.isEmpty()) {
            String module = switch (mechanism) {
                case "PLAIN" -> "plain.PlainLoginModule";
                case "OAUTHBEARER" -> "oauthbearer.OAuthBearerLoginModule";
                default -> "scram.ScramLoginModule";
            };
            String jaas = "org.apache.kafka.common.security.%s required username='%s' password='%s';";
            settings.putAll(Map.of("sasl.mechanism", mechanism, "sasl.jaas.config", jaas.formatted(module, fields.get("user"), fields.get("password"))));
        }
        if (mechanism.equals("OAUTHBEARER")) {
            settings.put("sasl.login.callback.handler.class", TokenFromPassword.class);
        }
        return settings;
    }

    private List<String> exchange() throws Exception {
        String topic = fields.get("topic");
        Map<String, Object> settings = settings();
        settings.putAll(Map.of("group.id", topic, "auto.offset.reset", "earliest", "enable.auto.commit", false));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.partitionsFor(topic);
            consumer.subscribe(List.of(topic));
            var producing = new FutureTask<>(() -> produce(topic));
            new Thread(producing).start();
            List<String> records = new ArrayList<>();
            Set<String> values = new HashSet<>();
            long deadline = System.nanoTime() + Duration.ofSeconds(number("patience_s")).toNanos();
            while (values.size() <= number("count") && System.nanoTime() < deadline) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    values.add(record.value().strip());
                    records.add(record.value().strip() + "@" + record.offset());
                }
            }
            for (Future<?> sent : producing.get()) {
                sent.get();
            }
            consumer.commitSync();
            return records;
        }
    }

    /** Sends the held record, and then the numbered ones at their times. */
    private List<Future<?>> produce(String topic) throws Exception {
        try (var producer = new KafkaProducer<>(settings(), new StringSerializer(), new StringSerializer())) {
            var held = new ProducerRecord<String, String>(topic, "held");
            held.headers().add("chronos-deliver-after", fields.get("hold").getBytes(StandardCharsets.UTF_8));
            producer.send(held).get();
            List<Future<?>> sent = new ArrayList<>();
            long began = System.nanoTime();
            for (int i = 0; i < number("count"); i++) {
                Thread.sleep(Math.max(0, (long) i * number("pause_ms") - (System.nanoTime() - began) / 1_000_000));
                sent.add(producer.send(new ProducerRecord<>(topic, ("%-" + number("size") + "d").formatted(i))));
            }
            return sent;
        }
    }

    /** Logs in with the token in the JAAS option `password`. */
    public static final class TokenFromPassword implements AuthenticateCallbackHandler {
        private record Token(String value, Set<String> scope, long lifetimeMs, String principalName, Long startTimeMs) implements OAuthBearerToken {}

        private Token token;

        @Override
        public void configure(Map<String, ?> settings, String mechanism, List<AppConfigurationEntry> entries) {
            Map<String, ?> options = entries.get(0).getOptions();
            long now = System.currentTimeMillis();
            token = new Token((String) options.get("password"), Set.of(), now + Duration.ofHours(1).toMillis(), (String) options.get("username"), now);
        }

        @Override
        public void handle(Callback[] callbacks) {
            for (Callback callback : callbacks) {
                if (callback instanceof OAuthBearerTokenCallback asking) {
                    asking.token(token);
                }
            }
        }

        @Override
        public void close() {}
    }
}
