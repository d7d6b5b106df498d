/* Predicts the fsync that follows a write.

   A database syncs its log after each write. Once a file shows this pattern, its fsync starts speculatively with the
   write and is already in progress when the application requests it. The application then waits once instead of twice.

   A speculative fsync is valid only if nothing else has changed since it started, except for writes to other files.
   An fdatasync also survives a change of times, which the kernel's write-back cache sends between the two. */

#include "fastpath.h"

#define MIN_STREAK 4                   /* Speculation starts after this many synced writes in a row. */
#define MISPREDICTION_PENALTY 32       /* This many more are required after a wasted speculative fsync. */

void predictor_observe(FsyncPredictor *self, uint64_t number)
{
    if (number != self->last_change)
        self->last_foreign_change = self->last_change = number;
}

static FileHistory *find_file(FsyncPredictor *self, uint64_t inode)
{
    for (int i = 0; i < PREDICTOR_FILES; i++)
        if (self->files[i].inode == inode)
            return &self->files[i];
    return NULL;
}

int predictor_on_write(FsyncPredictor *self, uint64_t inode, int *data_only)
{
    FileHistory *file = find_file(self, inode);
    if (file == NULL)
        return 0;
    if (file->writes++)
        file->streak = file->reply == NULL && file->streak >= 0 ? 0 : -MISPREDICTION_PENALTY;
    Py_CLEAR(file->reply);
    *data_only = file->data_only;
    return file->writes == 1 && file->streak >= MIN_STREAK;
}

void predictor_on_speculation(FsyncPredictor *self, uint64_t inode, PyObject *reply)
{
    FileHistory *file = find_file(self, inode);
    file->reply = Py_NewRef(reply);
    file->sync_number = self->last_change;
}

PyObject *predictor_on_fsync(FsyncPredictor *self, uint64_t inode, int data_only)
{
    FileHistory *file = find_file(self, inode);
    if (file == NULL) {
        file = &self->files[self->next++ % PREDICTOR_FILES];
        Py_CLEAR(file->reply);
        *file = (FileHistory){.inode = inode};
    }
    PyObject *reply = file->reply;
    file->reply = NULL;
    if (reply != NULL && (file->sync_number <= self->last_foreign_change || data_only != file->data_only))
        Py_CLEAR(reply);
    if (file->writes == 1)
        file->streak++;
    file->writes = 0;
    file->data_only = data_only;
    return reply;
}

void predictor_on_times_changed(FsyncPredictor *self, uint64_t inode, uint64_t number)
{
    FileHistory *file = find_file(self, inode);
    predictor_observe(self, number - 1);
    self->last_change = number;
    if (file != NULL && file->reply != NULL && !file->data_only) {
        file->streak = -MISPREDICTION_PENALTY;
        Py_CLEAR(file->reply);
    }
}

void predictor_clear(FsyncPredictor *self)
{
    for (int i = 0; i < PREDICTOR_FILES; i++)
        Py_CLEAR(self->files[i].reply);
}
