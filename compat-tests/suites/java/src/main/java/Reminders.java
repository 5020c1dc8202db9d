import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Holds, replaces and cancels reminders in transactions, and aborts every tenth. Arguments: the broker and the inbox.
 * Each line of the input asks for so many records. Prints the values that must arrive.
 */
public final class Reminders {
    private static final int PER_TRANSACTION = 100;
    /** A reminder that the next transaction changes has this delay, so that the change comes in time after an outage. */
    private static final long CHANGED_MS = 120_000;

    private Reminders() {}

    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "transactional.id", "reminders",
                "max.block.ms", 300_000, "transaction.timeout.ms", 300_000);
        Map<String, String> committed = new LinkedHashMap<>();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer()); var input = new Scanner(System.in)) {
            producer.initTransactions();
            int number = 0;
            while (input.hasNextInt()) {
                for (int left = input.nextInt(); left > 0; left -= PER_TRANSACTION) {
                    var records = transaction(args[1], ++number);
                    producer.beginTransaction();
                    records.forEach(producer::send);
                    producer.flush();
                    if (number % 10 == 0) {
                        producer.abortTransaction();
                    } else {
                        producer.commitTransaction();
                        records.forEach(record -> committed.compute(record.key(), (key, before) -> record.value()));
                    }
                }
            }
        }
        System.out.println(String.join("\n", committed.values()));
    }

    /** Returns 70 new reminders, and 15 replacements and 15 cancels for those of the transaction before. */
    private static List<ProducerRecord<String, String>> transaction(String inbox, int number) {
        List<ProducerRecord<String, String>> records = new ArrayList<>();
        for (int index = 0; index < PER_TRANSACTION; index++) {
            String key = index < 70 ? number + "-" + index : (number - 1) + "-" + (index - 70);
            String due = Long.toString(System.currentTimeMillis() + (index < 30 ? CHANGED_MS : index * 100L));
            var record = new ProducerRecord<>(inbox, key, index < 85 ? number + "-" + index + "@" + due : null);
            record.headers().add("chronos-schedule-key", key.getBytes(StandardCharsets.UTF_8));
            record.headers().add(index < 85 ? "chronos-deliver-at" : "chronos-cancel", (index < 85 ? due : "key").getBytes(StandardCharsets.UTF_8));
            records.add(record);
        }
        return records;
    }
}
