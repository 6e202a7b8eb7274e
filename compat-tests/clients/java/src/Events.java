import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

import org.redisson.Redisson;
import org.redisson.api.RMapCache;
import org.redisson.api.map.event.EntryExpiredListener;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.PatternTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.ConfigureNotifyKeyspaceEventsAction;
import org.springframework.session.events.AbstractSessionEvent;

/** One application writes, and another one has to get every event. See ../../README.md. */
final class Events {
    private static final int COUNT = 50;
    private static final long LIMIT_MS = 60_000;
    private static final String URL = System.getenv("REDIS_URL");

    public static void main(String[] args) {
        try {
            expiringMap();
            sessions();
            System.out.println("passed");
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private static void expiringMap() throws InterruptedException {
        Set<String> expired = ConcurrentHashMap.newKeySet();
        EntryExpiredListener<String, String> listener = event -> expired.add(event.getKey());
        map().addListener(listener);
        RMapCache<String, String> map = map();
        for (int number = 0; number < COUNT; number++) map.put("key" + number, "value", 1, TimeUnit.SECONDS);
        await("entries have expired", expired, COUNT);
    }

    private static RMapCache<String, String> map() {
        Config config = new Config().setMinCleanUpDelay(1).setMaxCleanUpDelay(2);
        config.useSingleServer().setAddress(URL);
        return Redisson.create(config).getMapCache("map");
    }

    private static void sessions() throws InterruptedException {
        Set<String> seen = ConcurrentHashMap.newKeySet();
        Set<String> wanted = ConcurrentHashMap.newKeySet();
        listen(seen);
        RedisIndexedSessionRepository sessions = repository(connections());
        for (int number = 0; number < COUNT; number++) {
            var session = sessions.createSession();
            boolean expires = number % 2 == 0;
            if (expires) session.setMaxInactiveInterval(Duration.ofSeconds(2));
            sessions.save(session);
            if (!expires) sessions.deleteById(session.getId());
            wanted.add("SessionCreatedEvent " + session.getId());
            wanted.add((expires ? "SessionExpiredEvent " : "SessionDeletedEvent ") + session.getId());
        }
        await("events of sessions have come", seen, wanted.size());
        if (!seen.equals(wanted)) throw new IllegalStateException("other events: " + seen);
    }

    /** Does what an application with indexed sessions does at its start. */
    private static void listen(Set<String> seen) {
        LettuceConnectionFactory connections = connections();
        new ConfigureNotifyKeyspaceEventsAction().configure(connections.getConnection());
        RedisIndexedSessionRepository sessions = repository(connections);
        sessions.setApplicationEventPublisher(event -> {
            seen.add(event.getClass().getSimpleName() + " " + ((AbstractSessionEvent) event).getSessionId());
        });
        RedisMessageListenerContainer container = new RedisMessageListenerContainer();
        container.setConnectionFactory(connections);
        container.addMessageListener(sessions, new ChannelTopic(sessions.getSessionDeletedChannel()));
        container.addMessageListener(sessions, new ChannelTopic(sessions.getSessionExpiredChannel()));
        container.addMessageListener(sessions, new PatternTopic(sessions.getSessionCreatedChannelPrefix() + "*"));
        container.afterPropertiesSet();
        container.start();
    }

    private static LettuceConnectionFactory connections() {
        var connections = new LettuceConnectionFactory(LettuceConnectionFactory.createRedisConfiguration(URL));
        connections.afterPropertiesSet();
        return connections;
    }

    private static RedisIndexedSessionRepository repository(LettuceConnectionFactory connections) {
        RedisTemplate<String, Object> template = new RedisTemplate<>();
        template.setKeySerializer(RedisSerializer.string());
        template.setHashKeySerializer(RedisSerializer.string());
        template.setConnectionFactory(connections);
        template.afterPropertiesSet();
        return new RedisIndexedSessionRepository(template);
    }

    private static void await(String what, Set<String> seen, int count) throws InterruptedException {
        long end = System.currentTimeMillis() + LIMIT_MS;
        while (seen.size() < count) {
            if (System.currentTimeMillis() > end) {
                throw new IllegalStateException("only " + seen.size() + " of " + count + " " + what);
            }
            Thread.sleep(50);
        }
    }
}
