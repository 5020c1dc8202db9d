import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Share groups with a back-off and a dead-letter topic. */
final class ShareGroups {
    private static final List<String> VALUES = List.of("a", "b", "c");
    private static final Duration TRIES_TIMEOUT = Duration.ofSeconds(90);

    private ShareGroups() {}

    static Map<String, Scenario> scenarios() {
        return Map.of("a released record waits longer each time and becomes a dead letter", ShareGroups::releaseAll);
    }

    private static void releaseAll(Cluster cluster) throws Exception {
        String topic = cluster.newTopic(1);
        String target = "dlq." + topic;
        cluster.create(target, 1, Map.of("errors.deadletterqueue.group.enable", "true"));
        var settings = List.of(
                set("share.auto.offset.reset", "earliest"), set("errors.deadletterqueue.topic.name", target),
                set("chronos.share.retry.backoff.ms", "1000"), set("chronos.share.retry.backoff.jitter", "0"));
        cluster.admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, topic), settings)).all().get();
        try (Writer writer = cluster.writer(topic)) {
            VALUES.forEach(writer::send);
            writer.offsets();
        }
        List<Arrival> arrivals = new ArrayList<>();
        Map<String, Object> config = Map.of("bootstrap.servers", cluster.bootstrap, "group.id", topic, "share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
                Reader letters = cluster.reader(target)) {
            consumer.subscribe(List.of(topic));
            Check.waitUntil("all records are given up", TRIES_TIMEOUT, () -> {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    arrivals.add(new Arrival(record, System.currentTimeMillis()));
                    consumer.acknowledge(record, AcknowledgeType.RELEASE);
                }
                consumer.commitSync();
                return letters.end() >= VALUES.size();
            });
        }
        for (String value : VALUES) {
            List<Long> times = arrivals.stream().filter(arrival -> arrival.value().equals(value)).map(Arrival::atMs).toList();
            System.out.println("tries of " + value + " in ms: " + times.stream().map(time -> time - times.get(0)).toList());
            Check.equal("tries of " + value, times.size(), 5);
            for (int i = 1; i < times.size(); i++) {
                Check.that(times.get(i) - times.get(i - 1) >= 1000L << (i - 1), "wait " + i + " of " + value + " is too short");
            }
        }
        Check.equalLists("dead letters", Arrival.values(cluster.readAll(target)).stream().sorted().toList(), VALUES);
    }

    private static AlterConfigOp set(String name, String value) {
        return new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
    }
}
