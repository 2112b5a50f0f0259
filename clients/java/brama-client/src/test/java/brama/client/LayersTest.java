package brama.client;

import static com.tngtech.archunit.base.DescribedPredicate.not;
import static com.tngtech.archunit.core.domain.JavaClass.Predicates.assignableTo;
import static com.tngtech.archunit.core.domain.JavaClass.Predicates.belongToAnyOf;
import static com.tngtech.archunit.core.domain.JavaClass.Predicates.resideInAPackage;
import static com.tngtech.archunit.core.domain.JavaClass.Predicates.resideInAnyPackage;
import static com.tngtech.archunit.lang.syntax.ArchRuleDefinition.noClasses;
import static com.tngtech.archunit.library.Architectures.layeredArchitecture;
import static com.tngtech.archunit.library.dependencies.SlicesRuleDefinition.slices;
import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.internal.admission.CallState;
import brama.client.internal.admission.Ticket;
import brama.client.internal.base.Signal;
import brama.client.internal.base.Threads;
import com.tngtech.archunit.base.DescribedPredicate;
import com.tngtech.archunit.core.domain.JavaClass;
import com.tngtech.archunit.core.domain.JavaClasses;
import com.tngtech.archunit.core.domain.JavaMember;
import com.tngtech.archunit.core.domain.JavaModifier;
import com.tngtech.archunit.core.domain.properties.HasModifiers;
import com.tngtech.archunit.core.importer.ClassFileImporter;
import com.tngtech.archunit.core.importer.ImportOption;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URL;
import java.net.http.HttpClient;
import java.nio.channels.Channel;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.Timer;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import javax.net.SocketFactory;
import org.junit.jupiter.api.Test;

/** Checks the plan of clients/README.md. It reads class files, so it misses inlined constants. */
final class LayersTest {
  /** A reader can still take in so many files that use each other. */
  private static final int MAX_CIRCLE = 3;

  private static final JavaClasses CLIENT =
      new ClassFileImporter()
          .withImportOption(new ImportOption.DoNotIncludeTests())
          .importPackages("brama.client");

  /** These public value types count as base, although they stay where programs find them. */
  private static final DescribedPredicate<JavaClass> VALUES =
      anyOf(
          Admission.class,
          CallTimeoutException.class,
          CircuitName.class,
          ClusterException.class,
          Failure.class,
          Mode.class,
          Outcome.class,
          RejectedException.class,
          Rejection.class,
          RejectionCause.class,
          Snapshot.class,
          State.class);

  /** The public interfaces of an admitted call count as admission, which implements them. */
  private static final DescribedPredicate<JavaClass> CALL = anyOf(Call.class, Circuit.Work.class);

  private static final DescribedPredicate<JavaClass> API =
      resideInAnyPackage("brama.client", "brama.client.junit")
          .and(not(VALUES))
          .and(not(CALL))
          .or(in("api"));

  private static DescribedPredicate<JavaClass> in(String layer) {
    return resideInAPackage("brama.client.internal." + layer + "..");
  }

  @Test
  void noLayerUsesAHigherOne() {
    layeredArchitecture()
        .consideringOnlyDependenciesInLayers()
        .ensureAllClassesAreContainedInArchitectureIgnoring("brama.client.internal")
        .layer("base")
        .definedBy(in("base").or(VALUES))
        .layer("outcome")
        .definedBy(in("outcome"))
        .layer("admission")
        .definedBy(in("admission").or(CALL))
        .layer("transport")
        .definedBy(in("transport"))
        .layer("session")
        .definedBy(in("session"))
        .layer("api")
        .definedBy(API)
        .whereLayer("base")
        .mayNotAccessAnyLayer()
        .whereLayer("outcome")
        .mayOnlyAccessLayers("base")
        .whereLayer("admission")
        .mayOnlyAccessLayers("base", "outcome")
        .whereLayer("transport")
        .mayOnlyAccessLayers("base")
        .whereLayer("session")
        .mayOnlyAccessLayers("base", "outcome", "admission", "transport")
        .check(CLIENT);
  }

  @Test
  void theInternalPackagesHaveNoCycle() {
    slices().matching("brama.client.internal.(**)").should().beFreeOfCycles().check(CLIENT);
  }

  @Test
  void onlyThePublicBuilderIsInALargeCircle() {
    var uses = new HashMap<String, Set<String>>();
    for (JavaClass type : CLIENT) {
      Set<String> used = uses.computeIfAbsent(fileOf(type), file -> new HashSet<>());
      type.getDirectDependenciesFromSelf().forEach(each -> used.add(fileOf(each.getTargetClass())));
    }
    var circles = new HashSet<String>();
    for (String file : uses.keySet()) {
      List<String> circle =
          reachable(file, uses).stream()
              .filter(other -> reachable(other, uses).contains(file))
              .map(other -> other.replaceFirst(".*\\.", ""))
              .sorted()
              .toList();
      if (circle.size() > MAX_CIRCLE) {
        circles.add(String.join(" ", circle));
      }
    }
    // The interface makes its builder, which makes the implementation.
    assertEquals(Set.of("BramaClient Client ClientBuilder Constructors"), circles);
  }

  private static String fileOf(JavaClass type) {
    return type.getBaseComponentType().getName().replaceFirst("\\$.*", "");
  }

  private static Set<String> reachable(String file, Map<String, Set<String>> uses) {
    var found = new HashSet<String>();
    var next = new ArrayDeque<>(List.of(file));
    while (!next.isEmpty()) {
      uses.getOrDefault(next.remove(), Set.of()).stream().filter(found::add).forEach(next::add);
    }
    return found;
  }

  @Test
  void theLayersBelowTransportOpenNoSocket() {
    noClasses()
        .that(in("base").or(in("outcome")).or(in("admission")))
        .should()
        .dependOnClassesThat(
            anyKindOf(
                Socket.class,
                ServerSocket.class,
                DatagramSocket.class,
                SocketFactory.class,
                Channel.class,
                InetAddress.class,
                URL.class,
                HttpClient.class))
        .check(CLIENT);
  }

  @Test
  void admissionNeitherStartsNorBlocksAThread() {
    noClasses()
        .that(in("admission"))
        .should()
        .dependOnClassesThat(
            anyKindOf(Threads.class, Signal.class, Executor.class, Executors.class, Timer.class))
        .orShould()
        .callCodeUnitWhere(
            DescribedPredicate.describe(
                "a thread starts or waits",
                call ->
                    call.getTarget()
                        .getFullName()
                        .matches(
                            "java\\.lang\\.Thread\\.(<init>|start|sleep|join)\\(.*|.*Future\\.(\\w+Async|get|join)\\(.*")))
        .check(CLIENT);
  }

  @Test
  void theSessionKnowsNoCall() {
    noClasses()
        .that(in("session"))
        .should()
        .dependOnClassesThat(CALL.or(anyOf(Ticket.class, CallState.class)))
        .check(CLIENT);
  }

  @Test
  void onlyAProgramThatAsksForOpenTelemetryLoadsIt() {
    noClasses()
        .that(not(anyOf(BramaTelemetry.class)))
        .should()
        .dependOnClassesThat(resideInAPackage("io.opentelemetry..").or(anyOf(BramaTelemetry.class)))
        .check(CLIENT);
  }

  @Test
  void noPublicMemberShowsAnInternalType() {
    var internal = resideInAPackage("brama.client.internal..");
    List<String> leaks =
        CLIENT.stream()
            .filter(type -> isPublic(type) && !internal.test(type))
            .flatMap(type -> type.getMembers().stream())
            .filter(
                member ->
                    isPublic(member) && member.getAllInvolvedRawTypes().stream().anyMatch(internal))
            .map(JavaMember::getFullName)
            .toList();
    assertEquals(List.of(), leaks);
  }

  private static boolean isPublic(HasModifiers item) {
    return item.getModifiers().contains(JavaModifier.PUBLIC);
  }

  /** Also matches the arrays of these types, which each enum uses. */
  private static DescribedPredicate<JavaClass> anyOf(Class<?>... types) {
    return belongToAnyOf(types).onResultOf(JavaClass::getBaseComponentType);
  }

  private static DescribedPredicate<JavaClass> anyKindOf(Class<?>... types) {
    return DescribedPredicate.or(Stream.of(types).map(type -> assignableTo(type)).toList());
  }
}
