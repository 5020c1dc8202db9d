import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.network.ClientInformation;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.RequestContext;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.security.authorizer.AclEntry;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizationResult;

/**
 * Prints the decisions of Kafka's StandardAuthorizer, without a broker: {@code kafka-peer run AclDecisions.java USER IF_NO_ACL TYPE:NAME...}
 *
 * <p>Each line of the input is a set of ACLs, separated by spaces; an ACL is the fields of CreateAcls, separated by commas. Each line of
 * the output has the authorized operations (KIP-430) of the user at 127.0.0.1 for each resource, then 1 or 0 for "may write to any topic".
 */
public final class AclDecisions {
    private AclDecisions() {}

    public static void main(String[] args) throws IOException {
        var client = new RequestContext(new RequestHeader(ApiKeys.METADATA, (short) 0, "", 0), "", InetAddress.getByName("127.0.0.1"),
                new KafkaPrincipal(KafkaPrincipal.USER_TYPE, args[0]), new ListenerName("SASL"), SecurityProtocol.SASL_PLAINTEXT,
                ClientInformation.EMPTY, false);
        try (var authorizer = new StandardAuthorizer();
                var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
            authorizer.configure(Map.of(StandardAuthorizer.ALLOW_EVERYONE_IF_NO_ACL_IS_FOUND_CONFIG, args[1]));
            authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
            authorizer.completeInitialLoad();
            for (String line; (line = input.readLine()) != null; ) {
                authorizer.loadSnapshot(parse(line));
                var decisions = new StringJoiner(" ");
                for (int i = 2; i < args.length; i++) {
                    String[] resource = args[i].split(":", 2);
                    decisions.add(String.valueOf(operations(authorizer, client, ResourceType.fromCode(Byte.parseByte(resource[0])), resource[1])));
                }
                var any = authorizer.authorizeByResourceType(client, AclOperation.WRITE, ResourceType.TOPIC);
                System.out.println(decisions.add(any == AuthorizationResult.ALLOWED ? "1" : "0"));
            }
        }
    }

    private static Map<Uuid, StandardAcl> parse(String line) {
        var acls = new HashMap<Uuid, StandardAcl>();
        for (String acl : line.split(" ")) {
            String[] fields = acl.split(",");
            acls.put(new Uuid(1, acls.size()), new StandardAcl(ResourceType.fromCode(Byte.parseByte(fields[0])), fields[1],
                    PatternType.fromCode(Byte.parseByte(fields[2])), fields[3], fields[4], AclOperation.fromCode(Byte.parseByte(fields[5])),
                    AclPermissionType.fromCode(Byte.parseByte(fields[6]))));
        }
        return acls;
    }

    private static int operations(StandardAuthorizer authorizer, RequestContext client, ResourceType type, String name) {
        int bits = 0;
        for (AclOperation operation : AclEntry.supportedOperations(type)) {
            var action = new Action(operation, new ResourcePattern(type, name, PatternType.LITERAL), 1, false, false);
            if (authorizer.authorize(client, List.of(action)).get(0) == AuthorizationResult.ALLOWED) {
                bits |= 1 << operation.code();
            }
        }
        return bits;
    }
}
