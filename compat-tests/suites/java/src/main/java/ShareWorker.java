import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer that share_groups/clients.py controls: `ShareWorker BOOTSTRAP NAME`. */
public final class ShareWorker {
    private ShareWorker() {}

    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", args[1], "share.acknowledgement.mode", "explicit");
        Scanner answers = new Scanner(System.in);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[1]));
            while (true) {
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var record : records) {
                    System.out.println("record " + record.value() + " " + record.deliveryCount().orElseThrow());
                    consumer.acknowledge(record, AcknowledgeType.valueOf(answers.nextLine()));
                }
                if (!records.isEmpty()) {
                    var errors = consumer.commitSync().values().stream().flatMap(Optional::stream).toList();
                    System.out.println(errors.isEmpty() ? "confirmed" : "refused " + errors);
                }
            }
        }
    }
}
