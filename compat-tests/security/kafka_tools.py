"""Runs Kafka's own `kafka-configs` and `kafka-acls` over SASL_SSL."""

from argparse import Namespace

from security.secure_node import SecureNode, expect, password_of
from tools import kafka_tools as tools


def run_tool(node: SecureNode, command: str, *has: str, user: str = "admin", code: int = 0, lacks: tuple[str, ...] = ()) -> None:
    """Runs a tool, and checks its exit code and that its output has and lacks these patterns."""
    case = node.login(user)
    properties = node.folder / f"{user}.properties"
    properties.write_text(
        f"security.protocol={case.protocol}\nssl.truststore.type=PEM\nssl.truststore.location={case.ca}\nsasl.mechanism={case.mechanism}\n"
        f'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{case.password}";\n'
    )
    runner = tools.Runner(Namespace(bootstrap=case.address, without=""))
    output, wrong = runner.attempt(tools.Step(command, f"{command} --command-config {properties}", *has, code=code, lacks=lacks))
    expect(not wrong, f"{command}: {'; '.join(wrong)}\n{output[:1500]}")


def users_and_acls(node: SecureNode) -> str:
    node.create_topics("tools-allowed", "tools-hidden")
    alice, acl = "--entity-type users --entity-name alice", "--allow-principal User:alice --operation Write --topic tools-allowed"
    run_tool(node, f"kafka-configs --alter {alice} --add-config SCRAM-SHA-512=[iterations=8192,password={password_of('alice')}]", "Completed updating")
    run_tool(node, f"kafka-configs --alter {alice} --add-config producer_byte_rate=1024,request_percentage=50", "Completed updating")
    run_tool(node, f"kafka-configs --describe {alice}", "SCRAM-SHA-512=iterations=8192", r"producer_byte_rate=1024\.0", r"request_percentage=50\.0")
    run_tool(node, f"kafka-acls --add {acl}", "Adding ACLs")
    run_tool(node, "kafka-acls --list --topic tools-allowed", r"principal=User:alice, host=\*, operation=WRITE, permissionType=ALLOW")
    run_tool(node, "kafka-topics --list", "tools-allowed", user="alice", lacks=("tools-hidden",))
    run_tool(node, f"kafka-acls --remove --force {acl}")
    run_tool(node, "kafka-acls --list", "User:app", lacks=("User:alice",))
    run_tool(node, f"kafka-configs --alter {alice} --delete-config SCRAM-SHA-512", "Completed updating")
    run_tool(node, "kafka-topics --list", "SaslAuthenticationException", user="alice", code=1)
    return "a user, its quotas and an ACL were added, listed and removed"
