import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;

/** Prints the subject of the certificate on the standard input, as Kafka names its user. */
public final class SubjectName {
    private SubjectName() {}

    public static void main(String[] args) throws Exception {
        var certificate = (X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(System.in);
        System.out.write(certificate.getSubjectX500Principal().getName().getBytes(StandardCharsets.UTF_8));
        System.out.flush();
    }
}
