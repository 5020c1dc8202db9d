import java.io.IOException;
import java.net.Socket;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.DockerClientFactory;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/**
 * Starts a broker, creates a topic, and reads one record with a group, as Testcontainers' own test of KafkaContainer does.
 * Prints the seconds from the start of the broker until the record. The arguments are `container`, `listener`, or `process PORT COMMAND...`.
 */
public class FirstRecord {
    private static final DockerImageName IMAGE = DockerImageName.parse("chronosdb").asCompatibleSubstituteFor("apache/kafka");
    private static final Duration TIMEOUT = Duration.ofMinutes(3);

    public static void main(String[] args) throws Exception {
        switch (args[0]) {
            case "container" -> container();
            case "listener" -> listener();
            default -> process(Integer.parseInt(args[1]), List.of(args).subList(2, args.length));
        }
    }

    private static void container() throws Exception {
        // A test suite connects to the container engine only once.
        DockerClientFactory.instance().client();
        long started = System.nanoTime();
        try (var kafka = new KafkaContainer(IMAGE)) {
            kafka.start();
            exchange(kafka.getBootstrapServers(), started);
        }
    }

    /** Checks a further listener and a variable of Kafka with a client in the container. */
    private static void listener() throws Exception {
        try (var kafka = new KafkaContainer(IMAGE).withListener("kafka:19092").withExtraHost("kafka", "127.0.0.1").withEnv("KAFKA_NUM_PARTITIONS", "3")) {
            kafka.start();
            var produced = kafka.execInContainer("chronosctl", "-b", "kafka:19092", "produce", "orders", "--partition", "2", "--value", "paid");
            if (produced.getExitCode() != 0) throw new AssertionError(produced + kafka.getLogs());
        }
    }

    private static void process(int port, List<String> command) throws Exception {
        long started = System.nanoTime();
        var broker = new ProcessBuilder(command).inheritIO().start();
        try {
            while (broker.isAlive() && !listens(port)) Thread.sleep(10);
            exchange("127.0.0.1:" + port, started);
        } finally {
            broker.destroy();
            broker.waitFor();
        }
    }

    private static boolean listens(int port) {
        try {
            new Socket("127.0.0.1", port).close();
            return true;
        } catch (IOException refused) {
            return false;
        }
    }

    private static void exchange(String servers, long started) throws Exception {
        long listening = System.nanoTime();
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.id", "test", "auto.offset.reset", "earliest");
        try (var admin = Admin.create(settings);
             var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            admin.createTopics(List.of(new NewTopic("orders", 1, (short) 1))).all().get();
            consumer.subscribe(List.of("orders"));
            producer.send(new ProducerRecord<>("orders", "order-7", "paid")).get();
            var record = consumer.poll(TIMEOUT).iterator().next();
            if (!record.key().equals("order-7") || !record.value().equals("paid")) throw new AssertionError(record);
            System.out.println("seconds: " + (listening - started) / 1e9 + " " + (System.nanoTime() - started) / 1e9);
        }
    }
}
